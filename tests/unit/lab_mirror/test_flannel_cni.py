"""The lab's substitute for Flannel's CNI plugin, with real shells."""

from __future__ import annotations

import json
import subprocess
from importlib.resources import files
from pathlib import Path

import pytest


@pytest.mark.parametrize("shell", ["dash", "bash"])
@pytest.mark.parametrize("version", ["0.3.1", "1.0.0"])
def test_the_bridge_gets_the_nodes_subnet_and_the_version_of_the_configuration(
    tmp_path: Path, shell: str, version: str
) -> None:
    subnet = tmp_path / "subnet.env"
    subnet.write_text(
        "FLANNEL_NETWORK=10.244.0.0/16\nFLANNEL_SUBNET=10.244.3.1/24\nFLANNEL_MTU=1400\nFLANNEL_IPMASQ=true\n"
    )
    bridge = tmp_path / "bridge"
    bridge.write_text("#!/bin/sh\nexec cat\n")
    bridge.chmod(0o755)
    plugin = files("mlops_infra.builds.stand_ins").joinpath("flannel-cni").read_text()
    # As libcni writes it: without spaces, with sorted keys.
    before = {"cniVersion": version, "interfaces": []}
    given = {"cniVersion": version, "delegate": {"hairpinMode": True}, "name": "cbr0", "prevResult": before}
    said = subprocess.run(
        [shell, "-c", plugin.replace("/run/flannel/subnet.env", str(subnet))],
        input=json.dumps(given, separators=(",", ":")),
        env={"CNI_COMMAND": "ADD", "CNI_PATH": f"{tmp_path}:/opt/other", "PATH": "/usr/bin:/bin"},
        capture_output=True,
        text=True,
        check=True,
    )
    made = json.loads(said.stdout)
    assert (made["cniVersion"], made["type"], made["mtu"]) == (version, "bridge", 1400)
    assert made["ipam"] == {"type": "host-local", "subnet": "10.244.3.0/24", "routes": [{"dst": "10.244.0.0/16"}]}
