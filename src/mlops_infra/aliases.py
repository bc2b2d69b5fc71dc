"""Python names of earlier releases. Each still works, with a DeprecationWarning that names its successor."""

from __future__ import annotations

import functools
import importlib
import warnings
from collections.abc import Callable, Mapping
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, TypeVar

__all__ = ["FormerModules", "former_name", "with_former_names"]

Class = TypeVar("Class", bound=type)

MODULES: Mapping[str, str] = {
    "mlops_infra.model.explain": "mlops_infra.model.loading.explain",
    "mlops_infra.model.tree": "mlops_infra.model.loading.tree",
    "mlops_infra.phases.catalogue": "mlops_infra.phases.programs",
    "mlops_infra.phases.metrics": "mlops_infra.addons.metrics.addon",
    "mlops_infra.phases.toml": "mlops_infra.phases.host.toml",
}
NAMES: Mapping[str, Mapping[str, str]] = {
    "mlops_infra.core": {"Standing": "OperationStatus"},
    "mlops_infra.phases.catalogue": {"PHASES": "INSTALL", "phases_for": "install_phases"},
}
"""By module."""
MEMBERS: Mapping[str, Mapping[str, str]] = {
    "FakeWire": {"look_script": "observe_script", "read_look": "read_observation"},
    "Operation": {"standing": "status"},
    "OperationStatus": {"underway": "in_progress"},
    "Step": {"knocks": "needs_new_connection"},
}
"""By class: attributes, and keywords of its constructor."""


def _warn(old: str, new: str) -> None:
    warnings.warn(f"{old} is deprecated: use {new}", DeprecationWarning, stacklevel=3)


def former_name(module: str) -> Callable[[str], Any]:
    """The `__getattr__` of a module that was moved, or has names in NAMES."""

    def look_up(name: str) -> Any:
        home, new = MODULES.get(module, module), NAMES.get(module, {}).get(name, name)
        if (home, new) == (module, name) or (name.startswith("__") and name != "__all__"):
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        found = getattr(importlib.import_module(home), new)
        _warn(f"{module}.{name}", f"{home}.{new}")
        return found

    return look_up


def with_former_names(cls: Class) -> Class:
    """Class decorator: adds its names in MEMBERS."""
    names, init = MEMBERS[cls.__name__], vars(cls)["__init__"]

    @functools.wraps(init)
    def construct(self: object, *values: Any, **keywords: Any) -> None:
        for old, new in names.items():
            if old in keywords:
                _warn(f"{cls.__name__}({old}=)", f"{new}=")
                keywords[new] = keywords.pop(old)
        init(self, *values, **keywords)

    def attribute(old: str, new: str) -> property:
        def get(self: object) -> Any:
            _warn(f"{cls.__name__}.{old}", new)
            return getattr(self, new)

        return property(get)

    for name, value in {"__init__": construct, **{old: attribute(old, new) for old, new in names.items()}}.items():
        setattr(cls, name, value)
    return cls


class FormerModules:
    """The finder and loader of MODULES, for `sys.meta_path`."""

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in MODULES else None  # type: ignore[arg-type]

    def create_module(self, _: ModuleSpec) -> None:
        """An ordinary module will do."""

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__getattr__"] = former_name(module.__name__)
