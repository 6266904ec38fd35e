FROM packages/postgres17
ENV PATH=/usr/lib/postgresql/17/bin:/usr/bin
COPY busybox /usr/bin/
COPY --chmod=755 orders.sh /www/cgi-bin/index.cgi
# Each release has 10 MB of new files. Its file `release` has the exit codes of the build and of the server.
COPY release /
RUN head -c 10000000 /dev/urandom >/www/assets && . /release && exit $BUILD_STATUS
CMD . /release; [ $SERVER_STATUS = 0 ] && exec busybox httpd -f -h /www
