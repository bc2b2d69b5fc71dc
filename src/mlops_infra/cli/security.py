"""`security apply`: the firewall, and the roles that `access` gives to people."""

from mlops_infra.cli.flow import Part
from mlops_infra.cli.part import group

app = group(
    "Firewall and roles for users",
    Part(frozenset({"access", "firewall", "firewall-kept", "record"}), ("nodes",)),
    has_status=False,
)
