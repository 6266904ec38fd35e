#!/bin/bash
# Copies WordPress into the volume at the first start.
set -e
[ -e /var/www/html/index.php ] || { cp -a /usr/src/wordpress/. /var/www/html; chown -R www-data: /var/www/html; }
. /etc/apache2/envvars
mkdir -p "$APACHE_RUN_DIR"
rm -f "$APACHE_PID_FILE"
exec "$@"
