"""The program that counts the cluster's events, with answers of the API from memory."""

import io
import json

import pytest

from mlops_infra.addons.monitoring.programs import events as program
from mlops_infra.pod.common.metrics import UnavailableError


def event(uid, reason="BackOff", **more):
    about = {"type": "Warning", "reason": reason, "involvedObject": {"kind": "Pod"}}
    return {"metadata": {"uid": uid, "namespace": "ml"}, **about, **more}


def test_listed_events_are_counted_and_follow_their_changes(monkeypatch):
    pages = {
        "": {"metadata": {"resourceVersion": "7", "continue": "more"}, "items": [event("a", count=2), event("b")]},
        "more": {"metadata": {"resourceVersion": "7"}, "items": [event("c", 'a "b"', series={"count": 4})]},
    }
    changes = [("MODIFIED", event("a", count=5)), ("DELETED", event("b")), ("ADDED", event("d")), ("ERROR", {})]

    def get(query):
        if "watch" not in query:
            return io.StringIO(json.dumps(pages[query["continue"]]))
        assert query["resourceVersion"] == "7"
        return io.StringIO("\n".join(json.dumps({"type": kind, "object": one}) for kind, one in changes))

    monkeypatch.setattr(program, "get", get)
    events = program.Events()
    with pytest.raises(UnavailableError):
        events.page("/metrics")
    events.follow()
    assert events.page("/metrics").splitlines()[1:] == [
        'kube_customresource_event_count{namespace="ml",type="Warning",reason="BackOff",kind="Pod"} 6',
        r'kube_customresource_event_count{namespace="ml",type="Warning",reason="a \"b\"",kind="Pod"} 4',
    ]
