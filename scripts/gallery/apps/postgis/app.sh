# shellcheck shell=bash disable=SC2034
. "$GALLERY/apps/postgres/common.sh"
IMAGES=(postgis17+postgres17+postgis=postgis/postgis:17-3.5 postgis18+postgres18+postgis=postgis/postgis:18-3.6)

# The owner's own coordinate system and topology are rows in tables of the extensions.
prepare() {
    sql "INSERT INTO spatial_ref_sys (srid, proj4text) VALUES (990001, '+proj=utm +zone=33 +datum=WGS84');
        SELECT CreateTopology('fields', 4326);
        CREATE TABLE hives (id serial, place geometry(Point, 4326)); CREATE INDEX ON hives USING gist (place)"
}
write() { sql "INSERT INTO hives (place) VALUES (ST_Point(13.4 + random() / 1000, 52.5, 4326))"; }

# Counts the hives within a kilometre. The topology's name needs the database's own search path.
count() {
    sql "SET enable_seqscan = off;
        SELECT count(*) FROM hives WHERE place && ST_MakeEnvelope(13, 52, 14, 53, 4326)
        AND ST_DWithin(ST_Transform(place, 990001), ST_Transform(ST_Point(13.4, 52.5, 4326), 990001), 1000)
        AND GetTopologySRID('fields') = 4326 AND (SELECT datistemplate FROM pg_database WHERE datname = 'template_postgis')"
}
