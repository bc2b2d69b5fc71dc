#!/usr/bin/env bash
# The guess: /insert/jsonline takes the body of a POST for lines of JSON, whatever its Content-Type, or refuses a type
# that it does not know.
#
# Seen with VictoriaLogs 1.52.2 and curl: with the type that curl sends by itself for --data-binary,
# application/x-www-form-urlencoded, the answer is 200 and nothing is stored. The same line with the type
# application/stream+json is stored. Nothing is logged in either case, so a sender without the header loses every line,
# and its own checks say that all is well.
#
# Needs go 1.26 or later and curl; no root.
set -euo pipefail
VERSION=v1.52.2 PORT=${PORT:-19438}

work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; wait; rm -rf "$work"' EXIT
cd "$work"
go mod init finding 2>/dev/null
go get "github.com/VictoriaMetrics/VictoriaLogs@$VERSION" 2>/dev/null
go build -mod=mod -o victoria-logs github.com/VictoriaMetrics/VictoriaLogs/app/victoria-logs

./victoria-logs -httpListenAddr="127.0.0.1:$PORT" -storageDataPath=data >log 2>&1 &
server=$!
url=http://127.0.0.1:$PORT
until curl -sf -o /dev/null "$url/health"; do sleep 0.2; done

line() { printf '{"_time":"%s","_msg":"%s"}\n' "$(date -u +%FT%TZ)" "$1"; }
insert() { line "$1" | curl -s -o /dev/null -w '%{http_code}' --data-binary @- "${@:2}" "$url/insert/jsonline"; }
without=$(insert without)
with=$(insert with -H 'Content-Type: application/stream+json')
curl -s "$url/internal/force_flush"
stored=$(curl -s "$url/select/logsql/query" -d 'query=* | fields _msg')
echo "answers: $without without the header, $with with it; stored: $stored"
[ "$without $with $stored" = '200 200 {"_msg":"with"}' ]
