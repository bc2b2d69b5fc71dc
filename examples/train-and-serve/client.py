#!/usr/bin/env python3
"""Asks the served model for predictions, and counts the answers: `client.py SECONDS`. SIGTERM ends it earlier."""

import http.client
import json
import os
import signal
import ssl
import sys
import time
from collections import Counter

WINES = (
    [14.23, 1.71, 2.43, 15.6, 127, 2.8, 3.06, 0.28, 2.29, 5.64, 1.04, 3.92, 1065],
    # One of the phenols was too little to measure.
    [12.37, 0.94, 1.36, 10.6, 88, 1.98, 0.57, 0.0, 0.42, 1.95, 1.05, 1.82, 520],
)


def body(wine):
    return json.dumps({"inputs": [{"name": "wines", "datatype": "FP64", "shape": [1, len(wine)], "data": wine}]})


def ask(connection, wine):
    """Who has answered, and how."""
    try:
        connection.request("POST", "/v2/models/wine/infer", body(wine), {"Content-Type": "application/json"})
        answer = connection.getresponse()
        text = answer.read().decode()
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        return f"no answer: {type(error).__name__}"
    if answer.status == 200:
        return f"version {json.loads(text)['parameters']['version']}: ok"
    if " has failed" in text:
        return f"version {text.partition(' has failed')[0].split()[-1]}: failed"
    return f"HTTP {answer.status}"


def main(seconds="1"):
    host = os.environ["REGISTRY"].replace("registry.", "wine.", 1)
    trust = ssl.create_default_context(cafile=os.environ.get("REGISTRY_CA"))
    connection, counted = http.client.HTTPSConnection(host, timeout=10, context=trust), Counter()
    ends, stopped = time.monotonic() + float(seconds), []
    signal.signal(signal.SIGTERM, lambda *_: stopped.append(True))
    while time.monotonic() < ends and not stopped:
        counted.update(ask(connection, wine) for wine in WINES)
        time.sleep(0.05)
    print("\n".join(f"{what}, {count} times" for what, count in sorted(counted.items())))


if __name__ == "__main__":
    main(*sys.argv[1:])
