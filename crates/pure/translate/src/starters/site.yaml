# A static site with HTTPS
# Its pages are in the folder public. They are backed up with the swarm's state.
services:
  web:
    image: nginx:1-alpine
    restart: always
    volumes: ["./public:/usr/share/nginx/html:ro"]
    healthcheck:
      test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1/"]
      interval: 5s
    deploy:
      replicas: 2
    labels:
      skep.http: https://${SKEP_PREVIEW_HOST:-${DOMAIN:?write the domain of the site into .env}}
