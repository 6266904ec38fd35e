# The application of `cargo xtask bench growth`. Each ROUND gives it a new image.
services:
  web:
    build:
      dockerfile_inline: |
        FROM busybox
        RUN echo round ${ROUND} >/index.html
    command: [busybox, httpd, -f, -h, /]
    init: true
    restart: always
    healthcheck: {test: [CMD, busybox, wget, -qO-, "http://127.0.0.1"], interval: 5s}
    deploy:
      replicas: 29
      labels: {skep.http: "http://web"}
      update_config: {parallelism: 10, order: start-first}
  db:
    image: busybox
    command: [sh, -c, "while busybox date >/data/row; do busybox sleep 1; done"]
    init: true
    restart: always
    volumes: ["data:/data"]
volumes:
  data:
