"""What add-ons are made from. The add-ons themselves are in `mlops_infra.addons`."""
