"""The service that restores Flannel's direct routes, in a network namespace. `sleep` is its only stand-in."""

import subprocess

import pytest
from sandbox import needs_root

from mlops_infra.render import render

pytestmark = needs_root

ONE, TWO = "10.244.1.0/24 via 10.99.0.2 dev eth0", "10.244.2.0/24 via 10.99.0.3 dev eth0"
FLUSH = "ip route flush root 10.244.0.0/16; ip route del 10.5.0.0/24"
HOST = f"""
mount -t tmpfs none /run; mkdir /run/flannel; touch /run/flannel/subnet.env; export RUNTIME_DIRECTORY=/run
for name in eth0 flannel.1; do ip link add $name type bridge; ip link set $name up; done
ip address add 10.99.0.1/24 dev eth0; ip route add {ONE}; ip route add {TWO}
ip route add 10.244.3.0/24 via 10.244.3.0 dev flannel.1 onlink; ip route add 10.5.0.0/24 via 10.99.0.9
"""


@pytest.mark.parametrize(
    ("events", "routes"),
    [
        ([FLUSH], [ONE, TWO]),
        (["ip link set eth0 down", ":", "ip link set eth0 up"], [ONE, TWO]),
        (["ip route replace 10.244.1.0/24 via 10.99.0.7", FLUSH], [ONE.replace("99.0.2", "99.0.7"), TWO]),
        (["ip route replace 10.244.1.0/24 via 10.244.1.0 dev flannel.1 onlink", FLUSH], [TWO]),
        ([f"rm /run/flannel/subnet.env; {FLUSH}"], []),
    ],
    ids=["deleted", "link down", "another address", "now in the tunnel", "no longer a node"],
)  # fmt: skip
def test_it_restores_the_last_direct_routes(events, routes):
    steps = "".join(f"{number}) {event} ;; " for number, event in enumerate([":", *events], 1))
    sleep = f"n=0; sleep() {{ n=$((n + 1)); case $n in {steps} *) return 1 ;; esac; }}\n"
    script = render("flannel/direct-routes.sh.j2", pod_cidr="10.244.0.0/16")
    words = ["unshare", "--net", "--mount", "sh", "-c", f"{HOST}{sleep}{script}ip route show dev eth0 >&2"]
    said = subprocess.run(words, capture_output=True, text=True, check=True).stderr
    assert [" ".join((*line.split()[:3], "dev eth0")) for line in said.splitlines() if " via " in line] == routes
