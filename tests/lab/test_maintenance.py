"""A node leaves service for maintenance, and stays out of it until a person gives it back."""

from __future__ import annotations

import pytest
from platform_lab import PlatformLab, wait_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.covers("app/nodes/maintenance.py", "app/outage"),
    pytest.mark.independent,
]


def servers(platform: PlatformLab, name: str) -> set[str]:
    """HAProxy's states of this node."""
    backends = platform.json("lb", "status")["lb"][0]["backends"]
    return {one["status"] for one in backends if one["server"] == name}


def ordinary_pods(platform: PlatformLab, name: str) -> list[str]:
    columns = "NAME:.metadata.name,OWNER:.metadata.ownerReferences[0].kind"
    lines = platform.kubectl(
        f"get pods -A --no-headers --field-selector spec.nodeName={name} -o custom-columns={columns}"
    )
    return [line for line in lines.splitlines() if line.split()[-1] not in ("DaemonSet", "Node")]


@pytest.mark.parametrize("name", ["worker-2", "master-2"])
def test_a_node_in_maintenance_stays_out_of_service_until_it_is_given_back(platform: PlatformLab, name: str) -> None:
    assert platform.json("hosts", "maintenance", "on", name, "--yes")["maintenance"] is True
    assert servers(platform, name) == {"MAINT"}
    assert ordinary_pods(platform, name) == []
    plan = platform.json("plan")
    assert plan["empty"]
    assert any(f"{name} is in maintenance since" in note for note in plan["notes"])
    platform.on("lb-1", "systemctl restart haproxy")
    assert servers(platform, name) == {"MAINT"}
    platform("--lab", "up", "--yes", "--limit", "lb-1")
    assert servers(platform, name) == {"MAINT"}
    if name == "master-2":
        refused = platform.run("--lab", "hosts", "maintenance", "on", "master-3", "--yes")
        assert "no majority while master-3 is off: master-2 is down or in maintenance" in refused.stderr
    # Its machine is switched off, and nobody complains.
    platform("lab", "fail", "power", name)
    wait_for(lambda: not platform.nodes()[name])
    assert platform.json("plan")["empty"]
    assert "stays in maintenance" in platform.run("--lab", "hosts", "maintenance", "off", name, "--yes").stderr
    wait_for(
        lambda: not platform.json("doctor", rc=platform.run("--lab", "doctor").returncode)["findings"], timeout=180
    )
    platform("lab", "heal", name)
    assert platform.json("hosts", "maintenance", "off", name, "--yes")["maintenance"] is False
    wait_for(lambda: servers(platform, name) == {"UP"})
    assert all(platform.nodes().values())
    assert platform.json("plan")["empty"]
