"""Long texts in a project. A search that reads one again from each character would take minutes with them."""

import pytest

from mlops_infra.client.api import Options
from mlops_infra.errors import UsageError

UNITS = ["0f", "a", " ", "\n", '"', ".", "/", "a."]


@pytest.mark.parametrize("unit", UNITS)
def test_a_script_with_a_long_repetition_is_sent(client, write, unit):
    text = unit * (120_000 // len(unit))
    write({"t.py": f"import os\nW = '''{text}'''\n", "t.sh": f"python t.py\n{text}!\n", ".mlopsignore": f"{text}!\n"})
    options = Options(env={"A": text})
    for command in (["python", "t.py"], ["sh", "t.sh"]):
        assert "t.py" in client.prepare_run(command, options, again="", resume="").code.files


@pytest.mark.parametrize(
    ("env", "said"),
    [({"A": "x" * 2**17}, "--env A has 128"), (dict.fromkeys("ABC", "x" * 120_000), "their limit is 256")],
)
def test_variables_past_their_limit_are_refused(client, env, said):
    with pytest.raises(UsageError, match=said):
        client.run(["true"], Options(env=env))
