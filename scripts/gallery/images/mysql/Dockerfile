ARG BASE
FROM $BASE
COPY common mysql/*.sh /usr/local/bin/
COPY mysql/my.cnf /etc/
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/opt/conda/bin MYSQL_MAJOR=8.4 MYSQL_VERSION=8.4.2-1.el9
RUN install -d -o mysql -g mysql -m 1777 /var/lib/mysql /var/run/mysqld && \
    install -d -o mysql -g mysql -m 750 /var/lib/mysql-files && mkdir -p /etc/mysql/conf.d /docker-entrypoint-initdb.d
VOLUME /var/lib/mysql
EXPOSE 3306 33060
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["mysqld"]
