FROM debian:12-slim
RUN apt-get update \
    && apt-get install --yes --no-install-recommends postgresql-15 patroni python3-kubernetes \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 1000 --create-home patroni
ENV PATH=/usr/lib/postgresql/15/bin:$PATH
