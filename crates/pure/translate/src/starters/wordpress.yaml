# WordPress with MariaDB and HTTPS
# Its first visitor chooses the admin's password, so open the site right after the deploy.
services:
  web:
    image: wordpress:6-apache
    restart: always
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: app
      WORDPRESS_DB_USER: app
      WORDPRESS_DB_PASSWORD_FILE: /run/secrets/db_password
      # In place of the address in the database, so that a preview does not lead to production.
      WORDPRESS_CONFIG_EXTRA: |
        define('WP_HOME', 'https://${SKEP_PREVIEW_HOST:-${DOMAIN}}');
        define('WP_SITEURL', WP_HOME);
    secrets: [db_password]
    volumes: ["files:/var/www/html"]
    depends_on:
      db: {condition: service_healthy}
    healthcheck:
      # Any answer counts, so that a maintenance page does not end the task.
      test: [CMD, curl, -sSo, /dev/null, "http://127.0.0.1/"]
      interval: 10s
      start_period: 5m
    labels:
      skep.http: https://${SKEP_PREVIEW_HOST:-${DOMAIN:?write the domain of the site into .env}}
      skep.backup: "@daily"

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
  files:

secrets:
  db_password:
    environment: DB_PASSWORD
  db_root_password:
    environment: DB_ROOT_PASSWORD
