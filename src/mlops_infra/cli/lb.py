"""`lb apply|status`."""

from mlops_infra.cli.part_group import group

app = group("lb", has_status=True)
