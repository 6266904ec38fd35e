# shellcheck shell=bash disable=SC2016,SC2034
MAIN=db PASSWORD=DB_PASSWORD DATABASE=db
IMAGES=(mongo=mongo:8.0)

mongo() { inside db sh -c 'HOME=/tmp mongosh --quiet "mongodb://root:$MONGO_INITDB_ROOT_PASSWORD@db/app?authSource=admin" --eval "$0"' "$1"; }
write() { mongo 'db.notes.insertOne({}, {writeConcern: {j: true}})'; }
count() { mongo 'db.notes.countDocuments()'; }
