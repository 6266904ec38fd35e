#!/bin/sh
# A POST stores the order whose number is the query, and logs a line as an application does.
[ "$REQUEST_METHOD" = POST ] || { printf 'HTTP/1.1 200 OK\r\n\r\n'; exit; }
status='201 Created'
psql -qc "INSERT INTO orders VALUES ($QUERY_STRING)" >&2 || status='503 Service Unavailable'
echo "order $QUERY_STRING: $status" >&2
printf 'HTTP/1.1 %s\r\n\r\n' "$status"
