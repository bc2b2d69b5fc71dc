"""Templates of Kubernetes objects."""

import pytest

from mlops_infra.cache import COMPILED
from mlops_infra.errors import InfraError
from mlops_infra.render.environment import render_objects

TEMPLATE = """\
whole: {{ value }}
part: --flag={{ value }}
quoted: 'say "{{ value }}"'
--- {{ others }}
"""


@pytest.fixture
def template(tmp_path):
    (tmp_path / "a.yaml.j2").write_text(TEMPLATE)
    return str(tmp_path / "a.yaml.j2")


@pytest.mark.parametrize("value", ["no", "123", 123, "", 'a"\\\n---\nb: {c', "_value_1_", "größe 😀", {"a": [None]}])
def test_values_keep_their_type_and_need_no_quoting(template, value):
    first = {"whole": value, "part": f"--flag={value}", "quoted": f'say "{value}"'}
    assert render_objects(template, value=value, others=[{"a": 1}, {"b": 2}]) == [first, {"a": 1}, {"b": 2}]


def test_values_stay_out_of_the_cache(template):
    render_objects(template, value="s3cret-word", others=[])
    assert "--flag=" in str(COMPILED) and "s3cret-word" not in str(COMPILED)


def test_a_missing_value_is_an_error(template):
    with pytest.raises(InfraError, match="cannot be rendered"):
        render_objects(template, others=[])
