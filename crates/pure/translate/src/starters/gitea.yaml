# Gitea, a git server, with PostgreSQL and HTTPS
# Make its first account with:
#   skep exec web gitea admin user create --admin --random-password --username NAME --email ADDRESS
services:
  web:
    image: gitea/gitea:1-rootless
    restart: always
    environment:
      GITEA__database__DB_TYPE: postgres
      GITEA__database__HOST: db:5432
      GITEA__database__NAME: app
      GITEA__database__USER: app
      GITEA__database__PASSWD__FILE: /run/secrets/db_password
      GITEA__security__INSTALL_LOCK: "true"
      GITEA__security__SECRET_KEY__FILE: /run/secrets/secret_key
      GITEA__server__DISABLE_SSH: "true"
      GITEA__server__ROOT_URL: https://${SKEP_PREVIEW_HOST:-${DOMAIN}}/
      GITEA__service__DISABLE_REGISTRATION: "true"
    secrets: [db_password, secret_key]
    volumes: ["files:/var/lib/gitea", "settings:/etc/gitea"]
    depends_on:
      db: {condition: service_healthy}
    healthcheck:
      test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:3000/api/healthz"]
      interval: 10s
      start_period: 5m
    labels:
      skep.http: https://${SKEP_PREVIEW_HOST:-${DOMAIN:?write the domain of the site into .env}}
      skep.http.port: "3000"
      skep.backup: "@daily"

  db:
    image: postgres:17
    restart: always
    environment:
      POSTGRES_USER: app
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck:
      # By TCP, because the image's first, temporary server has only a socket.
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, app]
      interval: 5s
      start_period: 5m
    stop_grace_period: 1m
    labels:
      skep.backup: "@daily"

volumes:
  db:
  files:
  settings:

secrets:
  db_password:
    environment: DB_PASSWORD
  secret_key:
    environment: SECRET_KEY
