FROM packages/mongo
COPY common mongo/docker-entrypoint.sh /usr/local/bin/
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/opt/conda/bin HOME=/data/db MONGO_VERSION=8.0
RUN install -d -o mongodb -g mongodb /data/configdb && mkdir /docker-entrypoint-initdb.d
VOLUME ["/data/db", "/data/configdb"]
EXPOSE 27017
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["mongod"]
