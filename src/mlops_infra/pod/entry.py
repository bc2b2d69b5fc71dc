"""Runs a shipped module from a path that other releases of mlops-infra know, such as /etc/keeper/main.py.

`shipping.entry` makes such a file of this text. It imports nothing of ours, which is not yet on Python's path.
"""

from __future__ import annotations

import runpy
import sys
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location
from pathlib import Path


class _FinderOfKeys:
    """Finds modules beside this file, under the names of their keys in the ConfigMap.

    A pod gets a new ConfigMap before it is replaced, but its volume `programs` gives paths only to the modules that
    its own release had. A pod of release 0.3 has no such volume.
    """

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        if not name.startswith("mlops_infra"):
            return None
        if Path(__file__).with_name(f"{name}.__init__.py").exists():
            return ModuleSpec(name, None, is_package=True)
        file = Path(__file__).with_name(f"{name}.py")
        return spec_from_file_location(name, file) if file.exists() else None


def run(folder: str, module: str) -> None:
    sys.path[0] = folder
    sys.meta_path.append(_FinderOfKeys())
    runpy.run_module(module, run_name="__main__")
