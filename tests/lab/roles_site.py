"""Runs ml_rights.py with the logins of a grant."""

import json
import sys
from pathlib import Path

from ml_site import DOMAIN

CLIENT = Path(__file__).with_name("ml_rights.py")


def client(user, *words, changes=()):
    """`changes`: the arguments of `env`."""
    done = user.run("env", *changes, sys.executable, CLIENT, *words)
    assert done.returncode == 0, done.stderr[-3000:]
    return done.stdout


def rights(user, theirs, changes=()):
    return json.loads(client(user, "rights", DOMAIN, theirs, changes=changes))
