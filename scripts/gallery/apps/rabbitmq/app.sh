# shellcheck shell=bash disable=SC2016,SC2034
MAIN=broker
IMAGES=(rabbitmq=rabbitmq:4-management)

api() { inside broker curl -fsS -u bee:honey "http://127.0.0.1:15672/api$1" "${@:2}"; }
prepare() { api /queues/%2f/notes -X PUT --json '{"durable": true}'; }
write() {
    api /exchanges/%2f/amq.default/publish \
        --json '{"routing_key": "notes", "payload": "note", "payload_encoding": "string", "properties": {"delivery_mode": 2}}'
}
count() {
    api /queues/%2f/notes/get --json '{"count": 100, "ackmode": "ack_requeue_true", "encoding": "auto"}' |
        grep -o '"payload":"note"' | wc -l
}
