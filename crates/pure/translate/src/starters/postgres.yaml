# A PostgreSQL database
# Add your application as a service. It connects to postgres://app:${DB_PASSWORD}@db/app.
services:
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

secrets:
  db_password:
    environment: DB_PASSWORD
