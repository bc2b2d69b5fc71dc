#!/bin/bash
# What `make demo-ml` runs once the platform is up: the steps of docs/tutorials/train-and-serve.md.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck disable=SC1091
. ./lab.sh
step() { printf '\n$ %s\n' "$*"; "$@"; }
refused() { ! step "$@" || { echo 'This step should have turned the model down.' >&2; exit 1; }; }

step ./pipeline.py build
for name in push train compare release; do step in_lab ./pipeline.py "$name"; done
step in_lab ./client.py 1

step in_lab ./pipeline.py train stump
refused in_lab ./pipeline.py compare

step in_lab ./pipeline.py train box-cox
step in_lab ./pipeline.py compare
mlops-infra lab run --name wine -- ./client.py 900 &
trap 'kill $! 2>/dev/null; wait' EXIT
refused in_lab ./pipeline.py release
