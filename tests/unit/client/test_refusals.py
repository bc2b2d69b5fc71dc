"""How `mlops` reports what the API's admission policies refuse. tests/shell/test_image_policy.py has a real API."""

from types import SimpleNamespace

import pytest

from mlops_infra.client.base.session import Session
from mlops_infra.errors import InfraError


def error_for(policy, words):
    refuser = f"ValidatingAdmissionPolicy '{policy}' with binding '{policy}'"
    message = f'pods "x" is forbidden: {refuser} denied request: {words}'

    class Refusing(Session):
        def _request(self, *_):
            return 403, {"message": message}

    with pytest.raises(InfraError) as caught:
        Refusing(SimpleNamespace(namespace="apps")).api("POST", "pods", {})
    return caught.value


def test_a_refusal_of_the_platform_is_a_plain_message():
    error = error_for("mlops-infra-images", "the image r.test/a/b:1.2 belongs to another team. Name your own images")
    assert error.brief == "The image r.test/a/b:1.2 belongs to another team"
    assert (error.details, error.remedy) == ("", "Name your own images")


def test_it_is_not_taken_for_a_missing_right():
    assert error_for("mlops-infra-run-logins", "the labels cannot be changed").brief == "The labels cannot be changed"


def test_a_policy_of_the_site_is_named():
    assert "'site-rules'" in error_for("site-rules", "no").details
