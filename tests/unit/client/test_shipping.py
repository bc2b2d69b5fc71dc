"""The modules that go into a pod are all that its program needs."""

import subprocess
import sys

import pytest

from mlops_infra.pod.common.shipping import Programs
from shipped import mounted


@pytest.mark.parametrize("name", ["agent", "fetch", "gateway_helper", "node_keeper", "starter"])
def test_a_program_needs_only_its_files_and_the_standard_library(name, tmp_path):
    module = f"mlops_infra.pod.{name}"
    # -S leaves out the installed packages, ours too.
    subprocess.run(
        [sys.executable, "-S", "-c", f"import {module}"], cwd=mounted(Programs(module), tmp_path), check=True
    )


def test_what_a_function_imports_is_sent_and_what_nothing_imports_is_not():
    files = Programs("mlops_infra.pod.node_keeper").files
    assert "mlops_infra.pod.saving.rescue.py" in files and "mlops_infra.pod.gateway_helper.py" not in files
    assert files["mlops_infra.__init__.py"] == "\n"
