#!/bin/bash
# What `make demo-ml` runs once the platform is up: the first steps of docs/tutorials/train-and-serve.md.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck disable=SC1091
. ./lab.sh
step mlops-infra mirror add --project .
step mlops run -- python train.py
step mlops serve models:/wine@champion
step in_lab ./ask.sh
