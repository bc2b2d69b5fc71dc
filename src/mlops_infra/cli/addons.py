"""`addons apply`."""

from mlops_infra.cli.flow import Part
from mlops_infra.cli.part import group

app = group("Your own Helm charts and manifests", Part(frozenset({"addons"}), ("nodes",)), has_status=False)
