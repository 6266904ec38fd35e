services:
  master:
    image: buildbot/buildbot-master:latest
    restart: always
    environment: [WORKER_PASSWORD]
    volumes: ["data:/buildbot", "./master.cfg:/buildbot/master.cfg:ro"]
    ports: ["8010:8010", "9989:9989"]
    labels:
      skep.http: https://app.test
      skep.http.port: "8010"
  worker:
    image: buildbot/buildbot-worker:latest
    restart: always
    depends_on: [master]
    environment:
      BUILDMASTER: master
      BUILDMASTER_PORT: 9989
      WORKERNAME: worker
      WORKERPASS: ${WORKER_PASSWORD}
volumes:
  data:
