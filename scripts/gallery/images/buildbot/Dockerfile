FROM packages/buildbot
COPY buildbot/docker-entrypoint.sh /usr/local/bin/
ENV PATH=/usr/local/bin:/opt/conda/bin:/usr/sbin:/usr/bin
RUN python -m compileall -qq /opt/conda/lib/python3.12 || true
WORKDIR /buildbot
CMD ["docker-entrypoint.sh"]
