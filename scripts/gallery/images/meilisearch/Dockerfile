FROM packages/meilisearch
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/opt/conda/bin MEILI_HTTP_ADDR=0.0.0.0:7700
WORKDIR /meili_data
EXPOSE 7700
CMD ["meilisearch"]
