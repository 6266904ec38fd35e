FROM packages/gitea
COPY gitea/docker-entrypoint.sh /usr/local/bin/
RUN install -d -o git -g git /etc/gitea && \
    printf '#!/bin/sh\nexec /opt/conda/bin/gitea -c /etc/gitea/app.ini "$@"\n' >/usr/local/bin/gitea && chmod +x /usr/local/bin/gitea
USER 1000:1000
ENV GITEA_WORK_DIR=/var/lib/gitea HOME=/var/lib/gitea/git USER=git
VOLUME ["/var/lib/gitea", "/etc/gitea"]
EXPOSE 2222 3000
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["gitea", "web"]
