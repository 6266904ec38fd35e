FROM packages/synapse
COPY synapse/docker-entrypoint.sh /usr/local/bin/
ENV PATH=/usr/local/bin:/opt/conda/bin:/usr/sbin:/usr/bin
RUN python -m compileall -qq /opt/conda/lib/python3.12 || true
EXPOSE 8008 8009 8448
HEALTHCHECK --start-period=5s --interval=15s --timeout=5s CMD curl -fsS http://localhost:8008/health || exit 1
ENTRYPOINT ["docker-entrypoint.sh"]
