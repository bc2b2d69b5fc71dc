#!/bin/bash
# Gives the demo's page something to show: two runs on the GPUs, one in the queue, and requests to the endpoint.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck disable=SC1091
. ./lab.sh >/dev/null
step mlops run --gpus 1 --cpus 0.05 --each rate=0.01,0.001,0.0001 --detach -- python digits.py '{rate}'
printf '\n%s\n' 'The endpoint answers 100 requests:'
in_lab ./ask.sh 100 | uniq --count | grep predictions
# shellcheck disable=SC2016
printf '\n%s\n' 'The sweep holds both GPUs for half an hour. `mlops ps` shows its ID, and `mlops stop ID` ends it.'
