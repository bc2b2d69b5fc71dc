#!/usr/bin/env bash
# The guess: once a delete task has ended, queries neither return nor count the deleted lines.
#
# Seen with VictoriaLogs 1.52.2: of three lines of a stream the oldest is deleted. `*` still returns three rows, and
# `* | count()` says 3. In place of the first row of a block one stays with `_time` and `_stream`, but without `_msg`.
# A count that checks a deletion needs a filter on the content: `line* | count()` says 2.
#
# Needs go 1.26 or later and curl; no root.
set -euo pipefail
VERSION=v1.52.2 PORT=${PORT:-19439}

work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; wait; rm -rf "$work"' EXIT
cd "$work"
go mod init finding 2>/dev/null
go get "github.com/VictoriaMetrics/VictoriaLogs@$VERSION" 2>/dev/null
CGO_ENABLED=0 go build -gcflags=all=-dwarf=false -ldflags=-s -mod=mod -o victoria-logs github.com/VictoriaMetrics/VictoriaLogs/app/victoria-logs

./victoria-logs -httpListenAddr="127.0.0.1:$PORT" -delete.enable >log 2>&1 &
server=$!
url=http://127.0.0.1:$PORT
until curl -sf -o /dev/null "$url/health"; do sleep 0.2; done

second=$(date -u -d '1 minute ago' +%FT%T)
for n in 1 2 3; do echo "{\"_time\":\"$second.${n}Z\",\"_msg\":\"line$n\"}"; done |
  curl -s -H 'Content-Type: application/stream+json' --data-binary @- "$url/insert/jsonline"
curl -s "$url/internal/force_flush"
curl -s -o /dev/null "$url/delete/run_task" -d filter=line1
while curl -s "$url/delete/active_tasks" | grep -q task_id; do sleep 0.2; done

ask() { curl -s "$url/select/logsql/query" -d "query=$1"; }
seen="printed $(ask '*' | wc -l), counted $(ask '* | count() n'), with a filter $(ask 'line* | count() n')"
echo "$seen"
[ "$seen" = 'printed 3, counted {"n":"3"}, with a filter {"n":"2"}' ]
