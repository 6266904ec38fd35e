# A MariaDB database
# Add your application as a service. It connects to mysql://app:${DB_PASSWORD}@db/app.
services:
  db:
    image: mariadb:11.8
    restart: always
    environment:
      MARIADB_DATABASE: app
      MARIADB_USER: app
      MARIADB_PASSWORD_FILE: /run/secrets/db_password
      MARIADB_ROOT_PASSWORD_FILE: /run/secrets/db_root_password
    secrets: [db_password, db_root_password]
    volumes: ["db:/var/lib/mysql"]
    healthcheck:
      test: [CMD, healthcheck.sh, --connect, --innodb_initialized]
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
  db_root_password:
    environment: DB_ROOT_PASSWORD
