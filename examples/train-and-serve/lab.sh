# shellcheck shell=bash
# Logs this shell in to the lab, and lets its mlops and curl reach the lab's network. Here, as root: . ./lab.sh
MLOPS_INFRA_CONFIG=$(realpath "${MLOPS_INFRA_CONFIG:-cluster.yaml}")
export MLOPS_INFRA_LAB=1 MLOPS_INFRA_CONFIG MLOPS_HOME=${MLOPS_INFRA_CONFIG%/*}/.mlops-infra/lab/ada
in_lab() { mlops-infra lab run --name "${ENDPOINT:-wine}" -- "$@"; }
mlops() { in_lab mlops "$@"; }
curl() { in_lab curl "$@"; }
step() { printf '\n$ %s\n' "$*"; "$@"; }
log_in() (
  # Another shell may log in at the same time.
  exec 9<"${BASH_SOURCE[0]}"
  flock 9
  rm -f "$MLOPS_HOME".kubeconfig*
  if ! mlops-infra access kubeconfig --role operator --for ada --out "$MLOPS_HOME.kubeconfig" >/dev/null; then
    echo 'If the lab is missing, or its server is off or still starting, run this in the clone: make demo-ml STEPS=no' >&2
    exit 1
  fi
  mlops login "$MLOPS_HOME.kubeconfig"
)
log_in
