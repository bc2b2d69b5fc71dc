"""Shell functions for waiting on pods: a wait goes on while they make progress, and ends when they cannot start."""

from __future__ import annotations

from shlex import quote

from mlops_infra.core import SCALE

__all__ = ["BUSY", "LONGEST_WAIT", "TRANSIENT", "WAITING"]

LONGEST_WAIT = 1800
"""Seconds after which a wait ends although there is progress."""

BUSY = (
    "etcdserver:", "Client.Timeout", "Timeout:", "(Timeout)", "i/o timeout", "handshake timeout", "deadline exceeded",
    "connection reset", "connection lost", "unexpected EOF", "ServiceUnavailable", "TooManyRequests",
    "an error on the server",
)  # fmt: skip
"""Words in the errors of kubectl when the API server or etcd is only busy."""
TRANSIENT = f"transient() {{ case $1 in {' | '.join(f'*{quote(w)}*' for w in BUSY)}) ;; *) return 1 ;; esac; }}\n"
"""A shell function that tells whether an error has one of them."""

_PODS = (
    '{{define "state"}}{{.name}} {{if .ready}}Ready{{else if .state.waiting}}{{or .state.waiting.reason "Waiting"}}'
    '{{else if .state.running}}Running{{else}}Ended{{end}}{{"\\n"}}{{end}}'
    "{{range .items}}{{if not .metadata.deletionTimestamp}}{{$p := .metadata.name}}{{$v := 1}}"
    '{{range $k, $l := .metadata.labels}}{{if eq $k "pod-template-hash" "controller-revision-hash"}}{{$v = $l}}{{end}}'
    '{{end}}{{range .status.initContainerStatuses}}pod {{$p}} {{$v}} {{template "state" .}}{{end}}'
    '{{range .status.containerStatuses}}pod {{$p}} {{$v}} {{template "state" .}}'
    '{{else}}pod {{$p}} {{$v}} - Pending{{"\\n"}}{{end}}{{end}}{{end}}'
)
"""A line `pod NAME REVISION CONTAINER STATE` for each container."""
_EVENTS = (
    "{{range .items}}event {{.involvedObject.name}} {{or .count 1}} {{.type}} {{.reason}} "
    '{{or .lastTimestamp "9999"}} {{printf "%q" (or .message "")}}{{"\\n"}}{{end}}'
)

# Pods come oldest first. Only those of the newest revision are hopeless: the others are about to be replaced. A
# registry that is starting, or a mirror that is being filled, may say "not found" once. A failure from before the wait
# does not count: the image may have been added since, and the kubelet tries again only after up to five minutes.
_JUDGE = r"""
$1 == "pod" { n++; pod[n] = $2; revision[n] = $3; name[n] = $4; state[n] = $5 }
$1 == "event" {
  text = $0; sub(/^[^"]*"/, "", text); sub(/"$/, "", text); gsub(/\\"/, "\"", text)
  if ($4 == "Warning" && $5 != "FailedScheduling") warned[$2] = 1
  if ($5 == "Pulling") { pulls[$2] += $3; image[$2] = $9; gsub(/[\\"]/, "", image[$2]) }
  if (text ~ /^(Successfully pulled|Failed to pull) image/) pulls[$2] -= $3
  if ($6 < since) next
  if (text ~ /^Failed to pull image.*(code = NotFound|: not found$)/) { absent[$2] += $3; why[$2] = text }
}
END {
  for (i = 1; i <= n; i++) {
    p = pod[i]; s = state[i]
    print "state", p, name[i], s
    if (s ~ /^(ContainerCreating|PodInitializing)$/ && pulls[p] > 0) print "busy", p, "pulls", image[p]
    else if (s == "ContainerCreating" && !(p in warned)) print "busy", p, "is starting"
    if (revision[i] != revision[n]) continue
    if (s ~ /^(InvalidImageName|ErrImageNeverPull)$/) print "hopeless", p ": " s
    if (s ~ /^(ErrImagePull|ImagePullBackOff)$/ && absent[p] > 2) print "hopeless", p ": " why[p]
    if (s == "CrashLoopBackOff") print "crashed", p, name[i]
  }
}"""

_FUNCTIONS = r"""
look_at() { # namespace, selector
  listed=$(k -n "$1" get pods -l "$2" --sort-by=.metadata.creationTimestamp -o go-template='@PODS@' 2>/dev/null) &&
    events=$(k -n "$1" get events --field-selector involvedObject.kind=Pod -o go-template='@EVENTS@' 2>/dev/null) ||
    return 0
  printf '%s\n' "$listed" "$events" | awk -v since="$since" '@JUDGE@' | while read -r word first more; do
    if [ "$word" != crashed ]; then printf '%s\n' "$word $first $more"; continue; fi
    last=$(k -n "$1" logs --tail=1 "$first" -c "$more" 2>/dev/null </dev/null | tail -n 1) || :
    case $last in
      # The only line of a container whose program the kernel refuses, e.g. one for another architecture.
      'exec '*': exec format error') printf 'hopeless %s: %s\n' "$first" "$last" ;;
      *) printf 'crashed %s %s%s\n' "$first" "$more" "${last:+: $last}" ;;
    esac
  done
}
wait_begins() { # seconds without progress
  quiet=$(($1 * @SCALE@)) began=$(date +%s) seen='' crashed='' verdict='' status=0
  moved=$began looked=$began since=$(date -u +%FT%TZ)
}
goes_on() { # what is missing; lines `NAMESPACE SELECTOR` of the pods that it depends on
  now=$(date +%s)
  [ $((now - looked)) -ge 10 ] || [ $((now - moved)) -ge "$quiet" ] || return 0
  found=$(printf '%s\n' "$2" | while read -r ns labels; do [ -z "$ns" ] || look_at "$ns" "$labels" </dev/null; done)
  looked=$(date +%s)
  # A state counts once, so a crash loop is no progress.
  before=$seen
  seen=$(printf '%s\n' "$seen" "$found" | sed -n '/^state /p' | sort -u)
  busy=$(printf '%s\n' "$found" | sed -n 's/^busy //p' | head -n 1)
  [ "$seen$busy" = "$before" ] || moved=$looked crashed=''
  # Between two crashes a container runs: the last one is remembered until there is progress.
  crashed=$(printf '%s\n' "$found" "crashed $crashed" | sed -n 's/^crashed //p' | head -n 1)
  # A subshell, because the write ends it if the connection is lost.
  (printf 'W waiting: %s\n' "$(printf '%s' "$1${busy:+ ($busy)}" | tr '\n' ' ')" >&7) 2>/dev/null || :
  verdict=$(printf '%s\n' "$found" | sed -n 's/^hopeless /a pod cannot start: /p' | head -n 1) status=1
  [ -z "$verdict" ] || return 1
  status=124
  if [ $((looked - began)) -ge $((@LONGEST@ * @SCALE@)) ]; then verdict="timed out after $((looked - began)) s: $1"
  elif [ $((looked - moved)) -ge "$quiet" ]; then verdict="timed out after $quiet s without progress: $1"
  fi
  [ -n "$verdict" ] || return 0
  # More time would not help.
  [ -z "$crashed" ] || verdict="a container crashes: $crashed" status=1
  return 1
}
"""

WAITING = (
    _FUNCTIONS.replace("@PODS@", _PODS)
    .replace("@EVENTS@", _EVENTS)
    .replace("@JUDGE@", _JUDGE)
    .replace("@SCALE@", SCALE)
    .replace("@LONGEST@", str(LONGEST_WAIT))
)
"""A loop calls `wait_begins` once, and `goes_on` in each turn. The script defines `k`, its kubectl.

Progress is an image that is being pulled, a container that is being created, or a container in a state that it did not
have before. Every ten seconds `goes_on` looks, and writes a line `W TEXT` to descriptor 7. When it fails, `verdict`
says why, and `status` is the exit status for it: 124 for a time-out, unless a container crashes then.
"""
