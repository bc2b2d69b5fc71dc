#!/bin/sh
# Written by mlops-infra. The login shell in a run: it has the program's folder and variables.
# shellcheck disable=SC1091
if [ -n "${SSH_CONNECTION:-}" ]; then
  . /dev/shm/.mlops-ssh/environment
  . /work/.mlops/start
  # A training that is started by hand must not write into the run of the program.
  unset MLFLOW_RUN_ID
fi
SHELL=$(command -v bash || command -v sh)
export SHELL PATH="$PATH:/opt/mlops/bin"
exec "$SHELL" "$@"
