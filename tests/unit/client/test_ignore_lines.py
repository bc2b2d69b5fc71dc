"""`.mlopsignore` decides separately what is sent and what is saved. The platform is a stand-in."""

import json
import re
from pathlib import Path

import pytest

from mlops_infra.client.api import Options
from mlops_infra.client.project.tree import read_tree
from mlops_infra.client.project.unsent import notices_about

IMAGE = Options(image="debian")
WRITES = ["sh", "-c", "mkdir -p data ~/data; echo 1 >data/a; echo 2 >data/b.pt; echo 3 >~/data/a"]
ALL = {"data/a", "data/b.pt", "home-files/data/a"}


def saved_by(platform, client, run):
    assert platform.run_pod(run) == 0
    return {file.path for file in client.files(run).files}


def test_the_line_that_hides_a_notice_costs_no_result(platform, client, write, git):
    git(write({".gitignore": "*.pt\n", "data/old.pt": "local"}), "init")
    client.prepare_run(["true"], IMAGE, again="", resume="")
    write({".mlopsignore": re.search(r"or (/\S+) to hide this notice", " ".join(client.said))[1]})
    assert saved_by(platform, client, client.run(WRITES, IMAGE)) == ALL


@pytest.mark.parametrize(
    ("text", "unsaved"),
    [
        ("data/\n~*\n", set()),
        ("nosave: /data/\r\n", {"data/a", "data/b.pt"}),
        ("nosave:a\n", {"data/a", "home-files/data/a"}),
        ("NoSave : /data/*\nnosave: !*.pt\n", {"data/a"}),
        ("/~/data/\n", {"home-files/data/a"}),
    ],
)
def test_only_nosave_and_the_lines_for_the_home_folder_keep_files_from_being_saved(
    platform, client, write, text, unsaved
):
    write({".mlopsignore": text})
    assert saved_by(platform, client, client.run(WRITES, IMAGE)) == ALL - unsaved


def test_nosave_keeps_no_file_from_being_sent(write):
    assert "data/a" in read_tree(write({".mlopsignore": "nosave: data/\n", "data/a": ""})).files


def test_a_recipe_of_release_0_6_still_saves_nothing_that_its_plain_lines_name(platform, client):
    first = client.run(WRITES, IMAGE)
    platform.run_pod(first)
    stored = json.loads(platform.mlflow[f"{first.artifacts}/mlops.json"]) | {"ignored": {".": "/data/\n"}}
    assert "unsent" not in stored
    platform.mlflow[f"{first.artifacts}/mlops.json"] = json.dumps(stored).encode()
    assert saved_by(platform, client, client.run(again=first.id)) == {"home-files/data/a"}


@pytest.mark.parametrize("existing", [0, 10, 20])
def test_many_links_to_the_outside_cause_one_notice(write, existing):
    images = write({f"{number}.jpg": "" for number in range(existing)}, "images")
    tree = read_tree(write({f"data/{number}.jpg": images / f"{number}.jpg" for number in range(20)}))
    (notice,) = notices_about(tree, ["true"], with_outputs=False)
    assert not tree.files and "data/0.jpg" in notice


def test_a_link_is_judged_by_where_it_ends(write, tmp_path):
    write({"back": tmp_path / "project/a", "b": ""}, "project-2")
    links = {"in": Path("../project-2/back"), "out": Path("../project-2/b"), "up": Path(".."), "d/top": Path("..")}
    assert set(read_tree(write({"a": ""} | links)).left_out) == {"out", "up"}
