"""The report of `smoke --ml`, which people paste into bug reports."""

from mlops_infra.app.smoke.result import Result
from mlops_infra.cli.smoke_ml import _outcome
from mlops_infra.errors import InfraError


def test_no_part_of_a_failure_has_the_login_of_an_address():
    index = "https://ada:s3cr3t@pypi.example.com/simple"

    def check():
        raise InfraError(f"{index} is away", details=f"GET {index}", cause=f"{index} refuses", remedy=f"curl {index}")

    outcome = _outcome("ml.run", "a run", check)
    assert outcome.result is Result.FAILED
    assert "s3cr3t" not in repr(outcome) and repr(outcome).count("https://pypi.example.com/simple") == 4
