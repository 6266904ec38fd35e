ARG BASE
FROM $BASE
ENV POSTGIS_MAJOR=3
COPY postgis/extensions.sh /docker-entrypoint-initdb.d/10_postgis.sh
