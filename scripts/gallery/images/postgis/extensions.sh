# shellcheck shell=bash disable=SC2154
# Sourced at the first start. The service's database and a template get the extensions that PostGIS has before 3.7.
export PGUSER=$POSTGRES_USER
"${psql[@]}" -c 'CREATE DATABASE template_postgis IS_TEMPLATE true'
for database in template_postgis "$POSTGRES_DB"; do
    # Each has a session of its own, because they change the database's search path.
    for extension in postgis postgis_topology fuzzystrmatch postgis_tiger_geocoder; do
        "${psql[@]}" -d "$database" -c "CREATE EXTENSION IF NOT EXISTS $extension"
    done
done
