#!/bin/sh
# The admin is not called postgres, and postgres is no superuser. The API logs in, and then takes a visitor's role.
psql -v ON_ERROR_STOP=1 -U "$POSTGRES_USER" -d postgres -v login="$API_LOGIN" <<'END'
CREATE ROLE postgres LOGIN CREATEDB CREATEROLE BYPASSRLS;
CREATE ROLE anon NOINHERIT;
CREATE ROLE authenticated NOINHERIT;
CREATE ROLE service_role NOINHERIT BYPASSRLS;
CREATE ROLE authenticator LOGIN NOINHERIT PASSWORD :'login' IN ROLE anon, authenticated, service_role;
CREATE ROLE postgrest LOGIN PASSWORD :'login' IN ROLE pg_read_all_data;
CREATE ROLE supabase_admin_of_logins LOGIN CREATEROLE;
GRANT anon, authenticated TO postgres WITH ADMIN OPTION;
ALTER ROLE authenticator SET statement_timeout = '28s';
ALTER ROLE supabase_admin SET search_path = "$user", public, auth, extensions;
ALTER DATABASE postgres OWNER TO postgres;
ALTER DATABASE postgres SET app.settings.jwt_exp = 3600;
END
