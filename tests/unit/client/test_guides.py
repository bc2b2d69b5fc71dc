"""The guides to failed and to distributed runs say what the client and the agent do."""

import re
from pathlib import Path

from console_blocks import examples_of
from mlops_infra.client import main
from mlops_infra.client.api import Options
from mlops_infra.pod.agent_steps.start_script import start_script

ROOT = Path(__file__).parents[3]
FAILED_RUN = ROOT / "docs/how-to/failed-run.md"
TRAIN = """\
#!/bin/sh
echo epoch 0
printf 1 >outputs/epoch
echo 'torch.OutOfMemoryError: CUDA out of memory.'
exit 1
"""


def without_ids(text):
    return re.sub(r"\b[0-9a-f]{8}\b", "ID", text).strip()


def first_column_of(page, heading):
    """Returns the code spans in the first column of the tables whose first heading is this."""
    tables = re.findall(rf"(?m)^\| {heading} \|.*\n((?:\|.*\n)+)", page.read_text())
    cells = [row.split("|")[1] for row in "".join(tables).splitlines()]
    return re.findall(r"`([^`]+)`", "".join(cells))


def test_the_example_shows_what_a_failed_run_prints(platform, client, write, capsys):
    write({"train.sh": TRAIN})
    platform.run_pod(client.run(["sh", "train.sh"], Options(name="baseline", gpus=1, image="debian")))
    capsys.readouterr()
    examples = examples_of(FAILED_RUN)
    assert examples
    for example in examples:
        main.run(example.command.split()[1:])
        printed = "".join(capsys.readouterr())
        assert without_ids(printed) == without_ids(example.output)


def test_every_quoted_message_is_in_the_source():
    files = [*ROOT.glob("src/mlops_infra/client/**/*.py"), *ROOT.glob("src/mlops_infra/pod/**/*.py")]
    source = "".join(file.read_text() for file in files)
    messages = first_column_of(FAILED_RUN, "message")
    assert len(messages) > 10
    for message in messages:
        parts = re.split(r"\b(?:NAME|URL|FILE|SIZE|NODE|N)\b", message)
        assert re.search(r"\{[^}]+\}".join(map(re.escape, parts)), source), message


def test_the_table_has_the_variables_of_a_distributed_run(platform, client):
    platform.run_pod(client.run(["true"], Options(image="debian")))
    agent = platform.agent
    agent.job.size = 2
    exported = set(re.findall(r"export (\w+)=", start_script(agent.order, agent.job, None, "10.0.0.1", is_new=False)))
    assert set(first_column_of(ROOT / "docs/how-to/distributed.md", "variable")) == exported - {"SHELL"}
