ARG BASE
FROM $BASE
COPY common postgres17/docker-entrypoint.sh /usr/local/bin/
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/opt/conda/bin LANG=en_US.utf8 \
    PG_MAJOR=18 PG_VERSION=18.0-1.pgdg13+1 PGDATA=/var/lib/postgresql/18/docker
RUN chmod 1777 /var/lib/postgresql && \
    install -d -o postgres -g postgres -m 3777 /run/postgresql && mkdir /docker-entrypoint-initdb.d && \
    for verb in ensure enforce; do ln -s docker-entrypoint.sh /usr/local/bin/docker-$verb-initdb.sh; done && \
    echo "listen_addresses = '*'" >>/opt/conda/share/postgresql.conf.sample
VOLUME /var/lib/postgresql
STOPSIGNAL SIGINT
EXPOSE 5432
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]
