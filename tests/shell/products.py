"""The programs that the lab has built on this machine, of the versions of the reference platform."""

from __future__ import annotations

import json
import os
from pathlib import Path

from mlops_infra.mirror.versions import Versions

__all__ = ["APISERVER", "ETCD", "ETCDCTL", "KUBEADM", "KUBECTL", "REGISTRY", "VICTORIA_LOGS"]

_PRODUCTS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "mlops-infra/lab/products"


def _built(name: str, program: str, version: str) -> Path | None:
    """The newest build. There may be others: a mirror for upgrades has several releases."""
    found = [
        recipe
        for recipe in _PRODUCTS.glob(f"{name}-*/recipe.json")
        if json.loads(recipe.read_text())["version"] == f"v{version}" and (recipe.parent / program).exists()
    ]
    newest = max(found, key=lambda recipe: recipe.stat().st_mtime, default=None)
    return newest.parent / program if newest else None


ETCD = _built("etcd", "etcd", Versions().etcd)
ETCDCTL = _built("etcdctl", "etcdctl", Versions().etcd)
APISERVER = _built("kubernetes", "kube-apiserver", Versions().kubernetes)
KUBEADM = _built("kubernetes", "kubeadm", Versions().kubernetes)
KUBECTL = _built("kubernetes", "kubectl", Versions().kubernetes)
REGISTRY = _built("distribution", "registry", Versions().distribution)
VICTORIA_LOGS = next(_PRODUCTS.glob("victorialogs-*/victoria-logs"), None)
