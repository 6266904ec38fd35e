FROM packages/redis
COPY common redis/docker-entrypoint.sh /usr/local/bin/
ENV REDIS_VERSION=8.0.2
# The official build accepts clients from other hosts without a password.
RUN printf '#!/bin/sh\nexec /usr/bin/redis-server "$@" --protected-mode no\n' >/usr/local/bin/redis-server && \
    chmod +x /usr/local/bin/redis-server
# The newest official images of version 8 declare no volume.
WORKDIR /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]
