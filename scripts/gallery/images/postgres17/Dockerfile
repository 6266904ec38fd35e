ARG BASE=packages/postgres17
FROM $BASE
COPY common postgres17/docker-entrypoint.sh /usr/local/bin/
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/usr/lib/postgresql/17/bin LANG=en_US.utf8 \
    PG_MAJOR=17 PG_VERSION=17.0-1.pgdg13+1 PGDATA=/var/lib/postgresql/data
RUN install -d -o postgres -g postgres -m 1777 /var/lib/postgresql $PGDATA && \
    install -d -o postgres -g postgres -m 3777 /run/postgresql && mkdir /docker-entrypoint-initdb.d && \
    for verb in ensure enforce; do ln -s docker-entrypoint.sh /usr/local/bin/docker-$verb-initdb.sh; done && \
    echo "listen_addresses = '*'" >>/usr/share/postgresql/17/postgresql.conf.sample
VOLUME /var/lib/postgresql/data
STOPSIGNAL SIGINT
EXPOSE 5432
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]
