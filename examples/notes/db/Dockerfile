FROM sqlite-busybox
COPY sql /www/cgi-bin/sql
CMD ["httpd", "-f", "-h", "/www"]
