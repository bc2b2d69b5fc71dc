"""Waits on a master until workloads are available; if they do not become so, it prints the reason."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.core import Absent, ApiObject, Change, Facts, Kind, Probe, Shell, scaled
from mlops_infra.kube.objects import selector_text
from mlops_infra.resources.api_apply import KUBECTL, OWN_SERVER
from mlops_infra.resources.api_wait import LONGEST_WAIT, WAITING
from mlops_infra.resources.text import quote

__all__ = ["WAIT_FUNCTIONS", "ApiReady", "kubectl_prelude", "wait_action"]

Manifest = Mapping[str, Any]

# `left KIND NAMESPACE NAME` prints what is missing, and nothing when the workload is available. Pods on nodes that are
# not Ready do not count: the steps of those hosts report them. `why NAMESPACE SELECTOR` prints states, logs and events.
WAIT_FUNCTIONS = r"""
left() {
  case $1 in
  Deployment | StatefulSet) f='{{.metadata.generation}} {{or .status.observedGeneration 0}} {{.spec.replicas}}'
    f="$f {{or .status.updatedReplicas 0}} {{or .status.availableReplicas 0}} {{or .status.replicas 0}}" ;;
  DaemonSet) f='{{.metadata.generation}} {{or .status.observedGeneration 0}} {{.status.desiredNumberScheduled}}'
    f="$f {{or .status.updatedNumberScheduled 0}} {{or .status.numberAvailable 0}}" ;;
  esac
  s=$(k -n "$2" get "$1" "$3" -o go-template="$f" 2>&1) || { echo "$1 $3: $s"; return; }
  # Warnings come first.
  kind=$1 name=$3; set -- $(printf '%s\n' "$s" | tail -n 1)
  off=0
  if [ "$kind" = DaemonSet ]; then off=$(k get nodes --no-headers 2>/dev/null | grep -c ' NotReady' || :); fi
  # No node is Ready before the first pod of the network runs.
  [ "$off" -eq 0 ] || [ "$off" -lt "$3" ] || off=$(($3 - 1))
  if [ "$2" -lt "$1" ]; then echo "$name: the change is not observed yet"
  elif [ "$3" -eq 0 ] && [ "$kind" = DaemonSet ]; then echo "$name: runs on no node"
  elif [ "$4" -lt $(($3 - off)) ]; then echo "$name: $4 of $3 updated"
  elif [ "${6:-0}" -gt "$4" ]; then echo "$name: $((${6:-0} - $4)) of the earlier version still run"
  elif [ "$5" -lt $(($3 - off)) ]; then echo "$name: $5 of $3 available"
  fi
}
last_words() { # the last four lines, and errors before them: Prometheus names a wrong rule, then logs its shutdown
  awk '{ line[NR] = $0 } END { for (n = 1; n <= NR; n++)
    if (n > NR - 4 || (tolower(line[n]) ~ /level=error/ && errors++ < 2)) print line[n] }'
}
why() {
  t='{{range .items}}{{$p := .metadata.name}}{{$n := or .spec.nodeName "no node"}}{{range .status.conditions}}'
  t="$t"'{{if and (eq .type "PodScheduled") (ne .status "True")}}{{$p}}: {{or .reason ""}}: {{or .message ""}}{{"\n"}}'
  t="$t"'{{end}}{{end}}{{range .status.containerStatuses}}{{if not .ready}}{{$p}} on {{$n}}: {{.name}} is not ready, '
  t="$t"'{{.restartCount}} restarts{{with .state.waiting}}: {{.reason}}: {{or .message ""}}{{end}}'
  t="$t"'{{with .state.terminated}}: ended with {{.exitCode}}{{end}}{{"\n"}}{{end}}{{end}}{{end}}'
  k -n "$1" get pods -l "$2" -o go-template="$t" 2>&1 | head -n 12
  for pod in $(k -n "$1" get pods -l "$2" --no-headers 2>/dev/null |
    awk '{ split($2, n, "/"); if (n[1] != n[2]) print $1 }' | head -n 2); do
    said=$(k -n "$1" logs --tail=40 --all-containers "$pod" 2>/dev/null | last_words)
    [ -n "$said" ] || said=$(k -n "$1" logs --tail=40 --all-containers --previous "$pod" 2>/dev/null | last_words)
    [ -z "$said" ] || printf 'log of %s:\n%s\n' "$pod" "$said"
    k -n "$1" get events --field-selector "type=Warning,involvedObject.name=$pod" --sort-by=.lastTimestamp \
      -o go-template='{{range .items}}event: {{.reason}}: {{.message}}{{"\n"}}{{end}}' 2>/dev/null | tail -n 3
  done
}
"""

_WAIT = r"""
wait_begins @SECONDS@
while :; do
  missing='' where=''
  while read -r kind namespace name selector; do
    one=$(left "$kind" "$namespace" "$name")
    [ -n "$one" ] || continue
    missing="$missing$one; " late="$kind/$name" inside=$namespace where="$where$namespace $selector
"
  done <<'WORKLOADS'
@WORKLOADS@
WORKLOADS
  [ -n "$missing" ] || exit 0
  goes_on "${missing%; }" "$where" || break
  @MEANWHILE@
  # A watch: each start of kubectl takes CPU time from the pods.
  kubectl -n "$inside" rollout status "$late" --timeout=5s >/dev/null 2>&1 || :
  sleep 0.2
done
printf '%s\n' "$verdict"
printf '%s' "$where" | while read -r namespace selector; do why "$namespace" "$selector"; done
exit "$status"
"""


@dataclass(frozen=True, slots=True)
class ApiReady:
    """Deployments, StatefulSets and DaemonSets are available: the change is rolled out, and at least one pod is.

    After a change it waits for all pods on nodes that are Ready, until there was no progress for `deadline` seconds.
    `meanwhile`: a shell command that runs every few seconds of this wait.
    """

    name: str
    workloads: tuple[Manifest, ...] = field(repr=False)
    kubeconfig: str = "/etc/kubernetes/admin.conf"
    deadline: int = 240
    meanwhile: str = ":"

    @property
    def id(self) -> str:
        return f"ready:{self.name}"

    @property
    def title(self) -> str:
        return f"{self.name} is available"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset(_probe(w) for w in self.workloads)

    def diff(self, facts: Facts) -> Change | None:
        missing = [said for w in self.workloads if (said := _missing(w, facts))]
        if not missing:
            return None
        names = [w["metadata"]["name"] for w in self.workloads]
        script = WAIT_FUNCTIONS + _WAIT.replace("@SECONDS@", str(self.deadline)).replace(
            "@WORKLOADS@", "\n".join(self._lines())
        )
        script = script.replace("@MEANWHILE@", self.meanwhile)
        shell = wait_action(f"wait for {', '.join(names)} of {self.name}", script, self.kubeconfig)
        return Change(self.id, self.title, Kind.RUN, "; ".join(missing), (shell,), is_wait=True)

    def _lines(self) -> list[str]:
        lines = []
        for workload in self.workloads:
            meta, labels = workload["metadata"], workload["spec"]["selector"]["matchLabels"]
            selector = selector_text(labels)
            lines.append(f"{workload['kind']} {meta['namespace']} {meta['name']} {selector}")
        return lines


def kubectl_prelude(kubeconfig: str = "/etc/kubernetes/admin.conf") -> str:
    """Makes `kubectl` in a script use the API server of this master."""
    return f'{OWN_SERVER}kubectl() {{ command {KUBECTL.format(quote(kubeconfig))} "$@"; }}\n'


def wait_action(title: str, script: str, kubeconfig: str = "/etc/kubernetes/admin.conf") -> Shell:
    """An action on a master whose script uses the functions of `WAITING`."""
    ask = f'k() {{ kubectl --request-timeout={scaled(30)}s "$@"; }}\n'
    return Shell(title, kubectl_prelude(kubeconfig) + ask + WAITING + script, LONGEST_WAIT + 300, reports=True)


def _probe(workload: Manifest) -> Probe[Mapping[str, Any]]:
    meta = workload["metadata"]
    return ApiObject(workload["apiVersion"], workload["kind"], meta["name"], meta["namespace"])


def _missing(workload: Manifest, facts: Facts) -> str:
    """Why it is not available; empty when it is."""
    name, answer = workload["metadata"]["name"], facts.answer(_probe(workload))
    if isinstance(answer, Absent):
        return f"{name} does not exist yet"
    if not isinstance(answer, Mapping):
        return f"{name}: known when the cluster exists"
    status = answer.get("status") or {}
    if status.get("observedGeneration", 0) < answer["metadata"].get("generation", 0):
        return f"{name}: the change is not observed yet"
    daemons = workload["kind"] == "DaemonSet"
    updated, available = (
        ("updatedNumberScheduled", "numberAvailable") if daemons else ("updatedReplicas", "availableReplicas")
    )
    if not status.get(updated) and (daemons or answer.get("spec", {}).get("replicas", 1)):
        return f"{name}: no pod of the current version"
    if not daemons and status.get("replicas", 0) > status.get(updated, 0):
        return f"{name}: pods of an earlier version still run"
    if not status.get(available) and (daemons or answer.get("spec", {}).get("replicas", 1)):
        return f"{name}: no pod is available"
    return ""
