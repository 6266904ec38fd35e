#!/bin/bash
# Has the usual tests of the official script. The server must always listen on its port.
set -eo pipefail

login=/var/lib/mysql/.my-healthcheck.cnf
[ -e $login ] || login=
ask() { mariadb ${login:+--defaults-extra-file=$login} --skip-ssl --protocol "$1" -h localhost -NBe "$2"; }

[ $# != 0 ] || { echo "name a test, such as --connect" >&2; exit 1; }
while [ $# != 0 ]; do
    case $1 in
        --su-mysql) exec gosu mysql "$0" --connect "${@:2}" ;;
        --connect) ;;
        --innodb_initialized) [[ $(ask socket "SELECT support FROM information_schema.engines WHERE engine = 'InnoDB'") =~ YES|DEFAULT ]] ;;
        *) echo "there is no test $1" >&2; exit 1 ;;
    esac
    shift
done
# A server that refuses the login listens, too.
answer=$(ask tcp 'DO 0' 2>&1) || [[ $answer = *'(28000)'* ]]
