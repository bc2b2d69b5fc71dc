"""Text and JSON of a drill: what was restored, and how long it took."""

from __future__ import annotations

from typing import Any

from mlops_infra.app.backup.drill import DrillResult
from mlops_infra.common.durations import duration_text
from mlops_infra.terminal.console import Style

__all__ = ["drill_shape", "drill_text"]


def drill_text(done: DrillResult, style: Style) -> str:
    etcd = done.manifest.etcd
    word = style.good("restored") if done.ok else style.bad("DIFFERS ")
    same = "the same keys as in the bundle" if done.keys_same else style.bad("other keys than in the bundle")
    lines = [
        f"{word}   {done.bundle.name} into a temporary etcd and API server on {done.host}",
        f"keys       {done.keys} of {etcd['live_keys']}, {same}",
        f"objects    {done.objects} listed through the API: "
        + ", ".join(f"{k.found} {k.kind}" for k in done.kinds if k.found and k.ok),
    ]
    lines += [
        f"{style.bad('missing:')} {k.expected - k.found} of {k.expected} {k.kind}" for k in done.kinds if not k.ok
    ]
    lines += [f"{style.bad('missing:')} {name} could not be listed" for name in done.failed]
    took = ", ".join(f"{name} {second:.1f}" for name, second in done.seconds.items())
    return "\n".join(
        [
            *lines,
            f"time       {done.total:.1f} s until the API returned all objects ({took})",
            f"age        the data is {duration_text(done.age)} old: later changes would be lost",
        ]
    )


def drill_shape(done: DrillResult) -> dict[str, Any]:
    return {
        "ok": done.ok,
        "bundle": str(done.bundle),
        "host": done.host,
        "keys": {"expected": done.manifest.etcd["live_keys"], "found": done.keys, "same": done.keys_same},
        "objects": done.objects,
        "kinds": [{"kind": k.kind, "expected": k.expected, "found": k.found, "ok": k.ok} for k in done.kinds],
        "failed": list(done.failed),
        "recovery_point_seconds": round(done.age),
        "seconds": done.total,
        "steps": dict(done.seconds),
    }
