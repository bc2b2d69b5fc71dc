#!/bin/bash
# run_all.sh : runs all benchmarks in a separate lab. Needs root; PYTHON sets another interpreter with mlops-infra installed.
# Results are written to bench/results/. If a benchmark fails or misses its bound, the exit code is 1.
set -uo pipefail
cd "$(dirname "$0")/.."
cache=${XDG_CACHE_HOME:-$HOME/.cache}/mlops-infra
if [ -z "${PYTHON:-}" ]; then
  for PYTHON in "${VIRTUAL_ENV:-/nowhere}/bin/python" "$(command -v mlops-infra 2>/dev/null | xargs -r dirname)/python" "$cache"/venv-*/bin/python "$cache/venv/bin/python"; do
    [ -x "$PYTHON" ] && "$PYTHON" -c 'import mlops_infra' 2>/dev/null && break
  done
fi
"$PYTHON" -c 'import mlops_infra' || { echo "no Python with mlops-infra: run \`make setup\`, or set PYTHON" >&2; exit 1; }
export MLOPS_INFRA_LAB_INSTANCE=${MLOPS_INFRA_LAB_INSTANCE:-b} NO_COLOR=1
MLOPS_INFRA_BENCH_SITE=$(mktemp -d -t mlops-infra-bench-XXXXXX)
export MLOPS_INFRA_BENCH_SITE
program=$(dirname "$PYTHON")/mlops-infra
down() { (cd "$MLOPS_INFRA_BENCH_SITE" && "$program" lab down); rm -rf "$MLOPS_INFRA_BENCH_SITE"; }
trap down EXIT
trap 'exit 130' INT TERM
unset PYTHONDONTWRITEBYTECODE  # see common.py
"$PYTHON" -m compileall -q src bench
failed=()
# The order matters: help before hosts run, fleet without a platform, noop on an idle platform, then "fresh held", which replaces it, and then the
# benchmarks that start with bare hosts and another cluster.yaml. recovery uses the platform of whole_platform.
for bench in "help.py" "fleet.py" "fresh.py bare" "noop.py" "failover.py" "fresh.py held" "weekly.py" "whole_platform.py" "recovery.py" "logs.py" "upgrade.py"; do
  echo "== $bench ($(date +%H:%M:%S), load $(cut -d' ' -f1 /proc/loadavg))"
  # shellcheck disable=SC2086
  timeout 1500 "$PYTHON" bench/$bench || failed+=("$bench")
done
# Other hosts, so another lab.
(cd "$MLOPS_INFRA_BENCH_SITE" && "$program" lab down)
for bench in machines.py survival.py volumes.py addons.py network.py ml.py "workbench.py run packages ps exec sweep growth" commands.py policies.py page.py serving.py language_model.py waking.py data.py snapshots.py writers.py releases.py; do
  # shellcheck disable=SC2086
  timeout 3000 "$PYTHON" bench/$bench || failed+=("$bench")
  (cd "$MLOPS_INFRA_BENCH_SITE" && "$program" lab down)
done
echo "== $(date +%H:%M:%S)"
if [ ${#failed[@]} -gt 0 ]; then
  printf 'failed, or missed its bound: %s\n' "${failed[@]}"
  exit 1
fi
echo "all figures are within their bounds"
