"""Calls an endpoint until its input ends, and prints how often each answer came: `endpoint_caller.py HOST`."""

import json
import os
import select
import ssl
import sys
from collections import Counter
from http.client import HTTPException, HTTPSConnection

trust, answers = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"]), Counter()
connection = HTTPSConnection(sys.argv[1], timeout=20, context=trust)
while not select.select([sys.stdin], [], [], 0.02)[0]:
    try:
        connection.request("POST", "/", b"{}", {"Authorization": f"Bearer {os.environ['KEY']}"})
        answer = connection.getresponse()
        answers[f"{answer.status} {answer.read().decode()}"] += 1
    except (OSError, HTTPException) as error:
        connection.close()
        answers[repr(error)] += 1
json.dump(answers, sys.stdout)
