"""The add-ons that cluster.yaml lists: Helm charts and manifests."""
