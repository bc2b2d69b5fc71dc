#!/bin/bash
# Asks for the class of a wine that has too little of one phenol to measure: `ask.sh [TIMES]`.
eval "$(mlops env)"
exec curl -sS --cacert "$AWS_CA_BUNDLE" -w '\n' -H @<(mlops key --header wine) \
  -H 'Content-Type: application/json' -d '{"inputs": [[12.4, 0.9, 1.4, 10.6, 88, 2, 0.6, 0, 0.4, 2, 1, 1.8, 520]]}' \
  "https://wine.ml.example.test/invocations?[1-${1:-1}]"
