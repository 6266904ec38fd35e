# The application of ./demo: a database, a migration and three web servers. It is an ordinary Compose file.
# ./demo makes the image sqlite-busybox from this machine's programs, because its hosts reach no registry.
services:
  db:
    build: db
    init: true
    restart: always
    volumes: ["data:/data"]
    healthcheck: {test: [CMD, wget, -qO-, --post-data, "select 1", "http://127.0.0.1/cgi-bin/sql"]}

  migrate:
    image: sqlite-busybox
    command: [wget, -qO-, --post-data, "create table if not exists notes (note text)", "http://db/cgi-bin/sql"]
    depends_on:
      db: {condition: service_healthy}

  web:
    image: sqlite-busybox
    command: /www/start
    init: true
    restart: always
    environment: {DATABASE: "${DATABASE:-db}"}
    volumes: ["./www:/www:ro"]
    ports: ["8000:80"]
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1/cgi-bin/notes"]}
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      replicas: 3

volumes:
  data:
