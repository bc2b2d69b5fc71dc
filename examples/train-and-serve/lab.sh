# shellcheck shell=bash
# Logs this shell in to the lab, and lets its mlops and curl reach the lab's network. Here, as root: . ./lab.sh
MLOPS_INFRA_CONFIG=$(realpath "${MLOPS_INFRA_CONFIG:-cluster.yaml}")
export MLOPS_INFRA_CONFIG MLOPS_HOME=${MLOPS_INFRA_CONFIG%/*}/.mlops-infra/lab/ada
in_lab() { mlops-infra lab run --name "${ENDPOINT:-wine}" -- "$@"; }
mlops() { in_lab mlops "$@"; }
curl() { in_lab curl "$@"; }
step() { printf '\n$ %s\n' "$*"; "$@"; }
rm -f "$MLOPS_HOME".kubeconfig*
mlops-infra --lab access kubeconfig --role operator --for ada --out "$MLOPS_HOME.kubeconfig" >/dev/null
mlops login "$MLOPS_HOME.kubeconfig"
