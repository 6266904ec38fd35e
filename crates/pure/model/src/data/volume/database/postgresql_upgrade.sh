# shellcheck shell=sh disable=SC2034,SC2154
# Asks the old server what a major upgrade needs, and the new one whether it has that. It follows postgresql.sh.

# admits ROLE METHODS: prints the condition that a rule lets the role in from other hosts, by one of these methods.
admits() {
    echo "EXISTS (SELECT FROM pg_hba_file_rules WHERE type LIKE 'host%' AND auth_method IN ($2)
        AND address !~ '^(127[.]|::1\$|localhost\$|samehost\$)' AND database <> '{replication}'
        AND (user_name && ARRAY['all', $1::text] OR user_name::text ~ '[+/]'))"
}

MD5_METHODS="'md5', 'password', 'trust'"

# Prints the room that a dump and its load take, and what they need of the new server.
examine() {
    digests=$(list_databases) || return
    {
        cat <<END
SELECT 'bytes ' || sum(pg_database_size(oid)) FROM pg_database;
SELECT 'md5 ' || rolname FROM pg_authid WHERE rolcanlogin AND rolpassword LIKE 'md5%'
    AND $(admits rolname "$MD5_METHODS") ORDER BY oid LIMIT 10;
SELECT 'passwordless ' || rolname FROM pg_authid WHERE rolcanlogin AND rolpassword IS NULL
    AND $(admits rolname "'trust'") ORDER BY oid LIMIT 10;
SELECT 'library ' || btrim(item, ' "') FROM pg_file_settings, unnest(string_to_array(setting, ',')) AS item
    WHERE sourcefile LIKE '%/postgresql.auto.conf' AND name IN ('shared_preload_libraries', 'session_preload_libraries')
    AND btrim(item, ' "') <> '';
END
        for_each_database "SELECT 'bytes ' || coalesce(sum(pg_table_size(oid)), 0) FROM pg_class WHERE relkind = 'r' AND oid >= 16384;
            SELECT CASE extname WHEN 'timescaledb' THEN 'timescaledb ' || extversion ELSE 'extension ' || extname END
            FROM pg_extension;"
    } | sql -At
}

# holds VALUE CONDITION: whether it is true of :'value'. Without an answer, the script ends.
holds() { answer=$(printf 'SELECT %s;\n' "$2" | sql -At -v value="$1") || exit 1; [ "$answer" = t ]; }

has_extension() { holds "$1" ":'value' IN (SELECT name::text FROM pg_available_extensions)"; }

has_timescaledb() { holds "$1" ":'value' IN (SELECT version FROM pg_available_extension_versions WHERE name = 'timescaledb')"; }

has_library() {
    libraries=$(sql -Atc "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'") || exit 1
    case $1 in /*) library=$1 ;; *) library=$libraries/${1#\$libdir/} ;; esac
    [ -f "$library" ] || [ -f "$library.so" ]
}

# The load changes the rules in the data.
has_md5_login() {
    holds "$1" "(SELECT 'md5' = ANY (enumvals) FROM pg_settings WHERE name = 'password_encryption')
        AND ($(admits ":'value'" "$MD5_METHODS") OR $HAS_RULES_IN_DATA AND $(admits ":'value'" "'scram-sha-256'"))"
}

has_passwordless_login() { holds "$1" "$(admits ":'value'" "'trust'")"; }
