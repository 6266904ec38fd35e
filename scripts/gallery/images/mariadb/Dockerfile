FROM packages/mariadb
COPY common mysql/family.sh mariadb/*.sh /usr/local/bin/
ENV LANG=C.UTF-8 MARIADB_VERSION=1:11.8.0+maria~ubu2404
RUN sed -i -E '/^(bind-address|user|datadir)\b/d' /etc/mysql/mariadb.conf.d/50-server.cnf && mkdir /docker-entrypoint-initdb.d && \
    install -d -o mysql -g mysql -m 1777 /run/mysqld && \
    printf '[mariadbd]\ndatadir=/var/lib/mysql\nhost-cache-size=0\nskip-name-resolve\n' >/etc/mysql/mariadb.conf.d/90-image.cnf
VOLUME /var/lib/mysql
EXPOSE 3306
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["mariadbd"]
