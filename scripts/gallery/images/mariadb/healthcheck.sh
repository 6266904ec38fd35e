#!/bin/sh
exec mariadb --defaults-extra-file=/var/lib/mysql/.my-healthcheck.cnf --protocol tcp -h 127.0.0.1 -e 'SELECT 1'
