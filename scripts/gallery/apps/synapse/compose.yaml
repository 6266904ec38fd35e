services:
  synapse:
    image: matrixdotorg/synapse:latest
    restart: unless-stopped
    environment:
      SYNAPSE_SERVER_NAME: app.test
      SYNAPSE_REPORT_STATS: "no"
    volumes: ["data:/data"]
    labels:
      skep.http: https://app.test
      skep.http.port: "8008"
volumes:
  data:
