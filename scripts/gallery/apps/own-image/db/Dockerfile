FROM postgres:17
COPY init.sql /tmp/
RUN gzip </tmp/init.sql >/docker-entrypoint-initdb.d/init.sql.gz
COPY start.sh /
ENTRYPOINT ["/start.sh"]
CMD ["postgres", "-c", "max_connections=50"]
