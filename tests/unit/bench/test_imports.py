"""The benchmarks run seldom, and use the tests' helpers, which change often."""

import subprocess
import sys
from pathlib import Path

BENCH = Path(__file__).parents[3] / "bench"


def test_a_benchmark_of_the_lab_finds_the_helpers_of_the_tests():
    subprocess.run([sys.executable, "-E", "-c", "import policies"], cwd=BENCH, check=True)
