#!/bin/bash
# A data scientist's first day with examples/train-and-serve, in a copy of that folder.
set -euxo pipefail
mlops run --gpus 1 -- python train.py
mlops serve models:/wine@champion
./ask.sh | grep predictions
