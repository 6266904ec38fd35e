FROM packages/mariadb
COPY common mariadb/*.sh /usr/local/bin/
RUN sed -i -E '/^(bind-address|user|datadir)\b/d' /etc/mysql/mariadb.conf.d/50-server.cnf && mkdir /docker-entrypoint-initdb.d && \
    printf '[mariadbd]\ndatadir=/var/lib/mysql\nhost-cache-size=0\nskip-name-resolve\n' >/etc/mysql/mariadb.conf.d/90-image.cnf
VOLUME /var/lib/mysql
EXPOSE 3306
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["mariadbd"]
