# shellcheck shell=bash disable=SC2016,SC2034
MAIN=synapse
IMAGES=(synapse=matrixdotorg/synapse:latest)

before_deploy() { skep run --rm synapse generate </dev/null; }

api() { visit "/_matrix/client/v3$1" -H "Authorization: Bearer ${token:-}" "${@:2}"; }
field() { sed -n "s/.*\"$1\":\"\([^\"]*\)\".*/\1/p"; }
prepare() {
    inside synapse register_new_matrix_user -c /data/homeserver.yaml -u bee -p honey --no-admin http://localhost:8008
    token=$(visit /_matrix/client/v3/login --json '{"type": "m.login.password", "user": "bee", "password": "honey"}' |
        field access_token)
    room=$(api /createRoom --json '{}' | field room_id)
}
write() { api "/rooms/$room/send/m.room.message/$RANDOM$RANDOM" -X PUT --json '{"msgtype": "m.text", "body": "note"}'; }
count() { api "/rooms/$room/messages?dir=b&limit=100" | grep -o '"body":"note"' | wc -l; }
