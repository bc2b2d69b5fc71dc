"""metrics-server, for `kubectl top` and the HorizontalPodAutoscaler."""

from __future__ import annotations

from mlops_infra.model.sections.base import Section

__all__ = ["Metrics"]


class Metrics(Section):
    enabled: bool = True
    """True: metrics-server is installed; it verifies the serving certificates of kubelets with the CA of the cluster.
    False: not installed, and removed if this program installed it."""
