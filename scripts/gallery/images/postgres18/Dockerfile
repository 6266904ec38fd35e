FROM packages/postgres18
COPY common postgres17/docker-entrypoint.sh /usr/local/bin/
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/opt/conda/bin LANG=C.UTF-8 PG_MAJOR=18 PGDATA=/var/lib/postgresql/18/docker
RUN chmod 1777 /var/lib/postgresql && mkdir /docker-entrypoint-initdb.d && \
    echo "listen_addresses = '*'" >>/opt/conda/share/postgresql.conf.sample
VOLUME /var/lib/postgresql
STOPSIGNAL SIGINT
EXPOSE 5432
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]
