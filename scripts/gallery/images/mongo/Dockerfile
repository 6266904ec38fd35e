FROM packages/mongo
COPY common mongo/docker-entrypoint.sh /usr/local/bin/
# The official image also sets GLIBC_TUNABLES=glibc.pthread.rseq=0, with which this release refuses new kernels.
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/opt/conda/bin HOME=/data/db \
    MONGO_PACKAGE=mongodb-org MONGO_MAJOR=8.0 MONGO_VERSION=8.0.0
RUN install -d -o mongodb -g mongodb /data/configdb && mkdir /docker-entrypoint-initdb.d
VOLUME ["/data/db", "/data/configdb"]
EXPOSE 27017
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["mongod"]
