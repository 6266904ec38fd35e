# shellcheck shell=sh disable=SC2034,SC2154
user=$(value POSTGRES_USER)
user=${user:-postgres}
password_variables=POSTGRES_PASSWORD
# In Bitnami's image the admin is always postgres. The usual password is that of the application's user, if it has one.
if [ -n "${BITNAMI_APP_NAME:-}" ]; then
    user=postgres
    case $(value POSTGRESQL_USERNAME POSTGRES_USERNAME POSTGRES_USER POSTGRESQL_USER) in
        '' | postgres) password_variables='POSTGRESQL_PASSWORD POSTGRES_PASSWORD' ;;
        *) password_variables='POSTGRESQL_POSTGRES_PASSWORD POSTGRES_POSTGRES_PASSWORD' ;;
    esac
fi
# Debian's packages keep most programs outside the path.
for programs in /usr/lib/postgresql/*/bin; do PATH=$PATH:$programs; done

# Bitnami's image sets a new server up on loopback.
is_ready() {
    { [ -z "${BITNAMI_APP_NAME:-}" ] || grep -qE ': 0+:[0-9A-F]{4} 0+:0+ 0A' /proc/net/tcp; } &&
        pg_isready -q -h 127.0.0.1 -U "$user" -d postgres
}

# shellcheck disable=SC2086 # it has several words
admin_password() { value $password_variables; }

as_admin() { PGPASSWORD=$(admin_password) PGUSER=$user "$@"; }

sql() { as_admin psql -qwX -v ON_ERROR_STOP=1 -d postgres "$@"; }

dump() {
    due=$password_variables
    digests=$(list_databases) && guard=$(print_guard) || return
    versions=$(for_each_database "SELECT extversion FROM pg_extension WHERE extname = 'timescaledb';" | sql -At) || return
    printf '%s\n' "$guard" | sed 's/^/ /' && print_settings && printf '%s\n' "-- password: $(digest_of_passwords)" &&
        as_admin pg_dumpall -w --clean --if-exists | keep_existing_roles | pin_timescaledb "$versions"
}

# Prints the digests of the databases' names, which need no quotes, in the order of a dump.
list_databases() {
    sql -Atc "SELECT md5(datname) FROM pg_database WHERE datallowconn AND datconnlimit <> -2
        ORDER BY datname <> 'template1', datname"
}

# for_each_database STATEMENT: prints commands with which psql runs it in each of `digests` that the server has.
for_each_database() {
    for digest in $digests; do
        printf '%s\n' "\\set digest $digest"
        cat <<'END'
SELECT count(*) > 0 AS is_there, min('dbname=''' || regexp_replace(datname, E'[\\\\'']', E'\\\\\\&', 'g') || '''') AS target
    FROM pg_database WHERE md5(datname) = :'digest' \gset
\if :is_there
\connect -reuse-previous=on :"target"
END
        printf '%s\n' "$1" '\endif'
    done
}

# Copies a dump so that it drops no role, and creates only those that the server lacks. Every server has its admin.
keep_existing_roles() {
    while IFS= read -r line; do
        case $line in
            'DROP ROLE IF EXISTS '*';') continue ;;
            'CREATE ROLE '*';') line="DO \$skep\$ BEGIN $line EXCEPTION WHEN duplicate_object THEN NULL; END \$skep\$;" ;;
        esac
        printf '%s\n' "$line"
        case $line in '\connect '*) break ;; esac
    done
    cat
}

# pin_timescaledb VERSIONS: copies a dump. TimescaleDB's own tables fit only the version that has written them, and can
# be loaded only in its mode for restores. Each database has a version of its own.
pin_timescaledb() {
    [ -n "$1" ] || { cat; return; }
    VERSIONS=$1 LC_ALL=C awk '
        BEGIN { split(ENVIRON["VERSIONS"], versions) }
        is_data { is_data = $0 != "\\."; print; next }
        /^COPY .* FROM stdin;$/ { is_data = 1 }
        sub(/^CREATE EXTENSION IF NOT EXISTS timescaledb WITH SCHEMA /, "") {
            schema = substr($0, 1, length($0) - 1)
            print "CREATE EXTENSION IF NOT EXISTS timescaledb WITH SCHEMA " schema " VERSION \"" versions[++count] "\";"
            print "SELECT " schema ".timescaledb_pre_restore();"
            next
        }
        schema != "" && $0 == "-- PostgreSQL database dump complete" {
            print "SELECT " schema ".timescaledb_post_restore();"
            schema = ""
        }
        { print }'
}

refuse_tables() {
    cat <<'END'
DO $$ BEGIN IF EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND nspname !~ '^(pg_|information_schema$)'
    AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e'))
THEN RAISE 'the database % has tables, which this dump would replace: load it into an empty server', current_database();
end if; end $$;
END
}

# A dump drops the databases that it has, and changes roles. So it begins with commands that make psql refuse a server
# in use. `dump` indents them for `adapt_dump`.
print_guard() {
    printf '%s\n' '\set stops_at_errors :ON_ERROR_STOP' '\set ON_ERROR_STOP on'
    refuse_tables
    printf '%s\n' "\\set digests '$(printf %s "$digests" | tr '\n' ' ')'"
    cat <<'END'
SELECT count(*) > 0 AS has_others FROM pg_database
    WHERE datallowconn AND datname <> current_database() AND strpos(:'digests', md5(datname)) = 0 \gset
\if :has_others
DO $$ BEGIN RAISE 'this server has databases that the dump lacks: load it into an empty server'; END $$;
\endif
END
    for_each_database "$(refuse_tables)"
    printf '%s\n' '\connect postgres' '\set ON_ERROR_STOP :stops_at_errors'
}

# pg_dumpall leaves out the settings of ALTER SYSTEM and of ALTER ROLE ALL. They are comments, which only `load` carries
# out, so that a dump that is loaded by hand changes no server's settings. A list needs a literal for each item.
# TLS and other files may have been in the old data, and a new server must not write into the old one's archive.
print_settings() {
    own="FROM pg_file_settings WHERE sourcefile LIKE '%/postgresql.auto.conf' AND name !~ '^(ssl|archive_)|_file\$'"
    printf '%s\n' "-- setting: SELECT 'ALTER SYSTEM RESET ' || name $own \\gexec" '-- setting: ALTER ROLE ALL RESET ALL;'
    sql -At -v own="$own" <<'END'
SELECT format('-- setting: ALTER %s SET %s = %s;', scope,
    (SELECT string_agg(quote_ident(part), '.') FROM unnest(string_to_array(name, '.')) AS part),
    CASE WHEN name ~ '(_preload_libraries|^search_path|^temp_tablespaces|^unix_socket_directories)$'
    THEN (SELECT string_agg(quote_literal(btrim(item, ' "')), ', ') FROM unnest(string_to_array(setting, ',')) AS item)
    ELSE quote_literal(setting) END)
FROM (SELECT 'SYSTEM' AS scope, name, setting :own
    UNION ALL SELECT 'ROLE ALL', split_part(pair, '=', 1), substr(pair, strpos(pair, '=') + 1)
    FROM pg_db_role_setting, unnest(setconfig) AS pair WHERE setrole = 0 AND setdatabase = 0) AS settings
WHERE setting ~ '^[^\n]+$';
END
}

# Removes all that the image's first-start scripts have made in the new server, so that the dump alone decides. Their
# edits of the server's files stay, such as the libraries that it must load.
empty_server() {
    sql <<'END'
SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname) FROM pg_database WHERE datname <> 'template0' \gexec
SELECT format('DROP DATABASE %I', datname) FROM pg_database WHERE datname NOT IN ('template0', 'postgres') \gexec
CREATE DATABASE template1 TEMPLATE template0 IS_TEMPLATE true;
\connect template1
DROP DATABASE postgres;
CREATE DATABASE postgres TEMPLATE template0;
SELECT format('DROP TABLESPACE %I', spcname) FROM pg_tablespace WHERE spcname !~ '^pg_' \gexec
SELECT format('DROP OWNED BY %I', rolname) FROM pg_roles WHERE rolname !~ '^pg_' AND oid <> 10 AND rolname <> current_user \gexec
SELECT format('DROP ROLE %I', rolname) FROM pg_roles WHERE rolname !~ '^pg_' AND oid <> 10 AND rolname <> current_user \gexec
ALTER ROLE CURRENT_USER RESET ALL;
END
}

# adapt_dump ROLES ADMIN: copies a dump, without the lines with which older ones drop and create these roles: the admin
# cannot drop itself. The settings come last, and one that this version lacks is passed over. The line with the admin's
# password goes to the file `held`, because the load must log in again for each database.
adapt_dump() {
    newline=$(printf '\n.') && newline=${newline%.}
    settings=
    while IFS= read -r line; do
        case $line in
            '-- setting: '*) settings=$settings${line#-- setting: }$newline ;;
            # The variable is as it was at the dump, so a password that was set by SQL stays.
            '-- password: '*) [ "${line#-- password: }" != "$(digest_of_passwords)" ] || record_passwords ;;
            "ALTER ROLE $2 WITH "*';') printf '%s\n' "$line" >"$held" && continue ;;
            'DROP ROLE IF EXISTS '* | 'CREATE ROLE '*)
                role=${line#DROP ROLE IF EXISTS } && role=${role#CREATE ROLE }
                case $newline$1$newline in *"$newline${role%;}$newline"*) continue ;; esac
                ;;
        esac
        printf '%s\n' "$line"
        case $line in '\connect '*) break ;; esac
    done
    cat && printf '\n\\connect postgres\n\\set ON_ERROR_STOP off\nSET default_transaction_read_only = off;\n%s' "$settings"
}

load() {
    due=$password_variables
    await_server && empty_server </dev/null && find_folder && held=$(mktemp /dev/shm/skep.XXXXXX) &&
        kept=$(sql -Atc "SELECT quote_ident(rolname) FROM pg_roles WHERE rolname !~ '^pg_'" </dev/null) &&
        admin=$(sql -Atc 'SELECT quote_ident(current_user)' </dev/null) &&
        adapt_dump "$kept" "$admin" | sql -o /dev/null &&
        as_admin vacuumdb -qw --all --analyze-only
}

# All is done in one session, after which the admin may have a password that no variable tells.
after_load() {
    rules=$({
        hide_statements && cat "$held" && { has_passwords || print_new_password; }
        echo "SELECT current_setting('hba_file') FROM pg_authid WHERE rolcanlogin AND rolpassword LIKE 'md5%'
            AND $HAS_RULES_IN_DATA LIMIT 1;"
    } | NEW_PASSWORD=$(admin_password) sql -At) && rm "$held" && { [ -z "$rules" ] || admit_md5 "$rules"; }
}

# A file outside the data is the owner's.
HAS_RULES_IN_DATA="strpos(current_setting('hba_file'), current_setting('data_directory') || '/') = 1"

# admit_md5 FILE: up to version 13 the image has stored passwords as MD5 hashes, and later ones admit only SCRAM. The
# method md5 admits both.
admit_md5() { changed=$(sed -E 's/^(host.*[[:space:]])scram-sha-256/\1md5/' "$1") && printf '%s\n' "$changed" >"$1"; }

hide_statements() {
    echo 'SET log_statement = none; SET log_min_error_statement = panic; SET default_transaction_read_only = off;'
}

# Prints commands that give the admin the password in psql's variable NEW_PASSWORD.
print_new_password() {
    [ -z "$(admin_password)" ] || cat <<'END'
\set new `printf %s "$NEW_PASSWORD"`
SELECT NOT pg_is_in_recovery() AS is_primary \gset
\if :is_primary
ALTER ROLE CURRENT_USER PASSWORD :'new';
\endif
END
}

set_password() { { hide_statements && print_new_password; } | NEW_PASSWORD=$(admin_password) sql; }

# takes_options COMMAND…: whether further arguments go to the server. A script of the user's would ignore them.
takes_options() {
    [ "${1##*/}" != docker-entrypoint.sh ] || shift
    case ${1##*/} in
        -*) return 0 ;;
        postgres) [ "$(head -c 2 "$(command -v "$1")")" != '#!' ] ;;
        *) return 1 ;;
    esac
}

# From version 18 on, the image has a folder of its own.
find_folder() { [ -e "$folder/PG_VERSION" ] || folder=${PGDATA:-$folder}; }

# The copy has no network, and the admin's password may have been changed with SQL.
before_test() {
    PGPORT=$(sed -n 4p "$folder/postmaster.pid" 2>/dev/null) || PGPORT=5432
    export PGPORT PGHOST=127.0.0.1
    [ ! -e "$folder/pg_hba.conf" ] || printf 'local all all trust\nhost all all 127.0.0.1/32 trust\n' >"$folder/pg_hba.conf"
}

# The server accepts clients also without the files of its tables. So all rows are read.
print_damage() {
    complaint=$(as_admin pg_dumpall -w 2>&1 >/dev/null) && return
    case $complaint in
        *authentication* | *pg_hba.conf* | *password* | *'role "'* | *'permission denied'* | *'shared memory'* | *': not found'*)
            printf '%s\n' "$complaint" >&2 && return 1
            ;;
    esac
    printf '%s\n' "$complaint" | head -n 3
}

has_primary_data() {
    find_folder
    [ -e "$folder/PG_VERSION" ] && [ ! -e "$folder/standby.signal" ] && [ ! -e "$folder/recovery.signal" ]
}

# A first server, which no client finds, sets the password and ends. It has the service's own settings, such as those
# that archive the log, but asks for no password: the old one is unknown.
before_start() {
    has_primary_data && has_passwords && return 0
    if takes_options "$@" && has_primary_data && private=$(mktemp -d /dev/shm/skep.XXXXXX); then
        echo 'local all all trust' >"$private/rules"
        # The image's start script goes on as this user.
        [ "$(id -u)" != 0 ] || chown -R postgres "$private"
        start_helper "$@" -c listen_addresses= -c "unix_socket_directories=$private" -c "hba_file=$private/rules" -p 5432
        (export PGHOST="$private" PGPORT=5432 && await_helper pg_isready -q -U "$user" -d postgres && set_password) &&
            record_passwords || report_failure "$user"
        kill -INT "$helper"
        wait "$helper"
        rm -rf "$private"
    else
        # The server adopts this process, and takes any other exit code than 0 for a crash of its own.
        ({ await_server && set_password && record_passwords; } || report_failure "$user") </dev/null &
    fi
}
