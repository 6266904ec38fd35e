# shellcheck shell=bash disable=SC2016,SC2034
. "$GALLERY/apps/postgres/common.sh"
IMAGES=(postgres17=postgres:17 postgres18=postgres:18)

# api LOGIN STATEMENTS
api() { inside db sh -c 'PGPASSWORD=$API_LOGIN psql -qAt -h db -d postgres -U "$0" -c "$1"' "$@"; }
as_bee() { api authenticator "SET ROLE authenticated; SET request.jwt.claim.sub = bee; $1"; }
write() { as_bee 'INSERT INTO notes DEFAULT VALUES'; }

# Prints what the first-start scripts have made. The table `later` shows the default privileges.
rights() {
    api authenticator "SET ROLE anon; SELECT count(*), current_setting('statement_timeout') FROM notes;
        SET ROLE service_role; SELECT count(*) FROM notes WHERE author = 'wasp'"
    api postgrest "SELECT count(*), current_setting('app.settings.jwt_exp') FROM notes"
    sql "BEGIN; SET ROLE postgres; CREATE TABLE public.later ();
        SELECT current_setting('is_superuser'), has_table_privilege('anon', 'later', 'INSERT'), pubname, evtname
        FROM pg_publication_tables, pg_event_trigger WHERE tablename = 'notes'; ROLLBACK"
}

# Counts the notes that row security shows to their author.
count() {
    diff - <(rights </dev/null) >&2 <<'END' && as_bee 'SELECT count(*) FROM notes'
0|28s
1
0|3600
off|t|supabase_realtime|tell_api
END
}
