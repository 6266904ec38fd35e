FROM packages/redis
# The official build accepts clients from other hosts without a password.
RUN printf '#!/bin/sh\nexec /usr/bin/redis-server "$@" --protected-mode no\n' >/usr/local/bin/redis-server && \
    chmod +x /usr/local/bin/redis-server
WORKDIR /data
VOLUME /data
EXPOSE 6379
CMD ["redis-server"]
