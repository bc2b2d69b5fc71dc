"""Who gets the dumps of the ML database, for which keys, and which one a restore takes."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from ml_cluster import DATABASE, S3, cluster
from mlops_infra.addons.ml import restore_database
from mlops_infra.addons.ml.addon import ADDON
from mlops_infra.addons.ml.restore_database import RestoreDatabase
from mlops_infra.app.backup.database_dumps import dump_of, latest
from mlops_infra.app.inputs.phase_inputs import phase_context
from mlops_infra.app.site.context import open_site
from mlops_infra.app.site.generated import NEW_KEY, SecretGenerator, generated_for
from mlops_infra.app.site.record import record_of
from mlops_infra.core import Facts, ReadText
from mlops_infra.errors import InfraError
from mlops_infra.phases.backup import DUMP_RECIPIENTS
from mlops_infra.pod.contract.store_needs import Need

COLLEAGUE = "age12rv93cyctmx87czp32hse3dttpl59sjhp2yyp9dfarx2e58k23wqhtk995"
CONFIG = """\
name: site
ssh: {user: ops}
hosts:
  masters: [{name: m1, address: 10.0.0.1}, {name: m2, address: 10.0.0.2}, {name: m3, address: 10.0.0.3}]
  workers: [{name: w1, address: 10.0.0.4}]
lb: {external: 10.0.0.9}
ingress: {domain: ml.example.org}
ml: {tracking: true}
"""


def dump(day, reason="nightly", runs=5, mlflow="3.18.0"):
    return dump_of(f"my-site-202701{day:02}T020000Z-{reason}-mlflow-{mlflow}-{runs}-runs.dump.age")


@pytest.mark.parametrize("others", [(), (COLLEAGUE,)])
def test_every_master_dumps_without_a_setting_and_a_second_workstation_keeps_the_key(tmp_path, others):
    backup = f"backup: {{recipients: [{COLLEAGUE}]}}\n" if others else ""
    (tmp_path / "cluster.yaml").write_text(CONFIG + backup)
    context = open_site(tmp_path / "cluster.yaml")
    first = generated_for(context, None, SecretGenerator())
    assert NEW_KEY in first.new
    (hosts_phase,) = ADDON.host_phases()
    steps = hosts_phase(context.cluster, phase_context(context, generated=first)).steps
    written = {
        step.host: file.data.decode()
        for step in steps
        for file in step.resources
        if getattr(file, "path", "") == DUMP_RECIPIENTS
    }
    assert {host: tuple(text.split()) for host, text in written.items()} == dict.fromkeys(
        ("m1", "m2", "m3"), (first.recipient, *others)
    )
    record = record_of(context.cluster, {"m1": Facts({ReadText(DUMP_RECIPIENTS): written["m1"]})})
    second = generated_for(context, record, SecretGenerator())
    assert (second.recipient, record.others) == (first.recipient, others) and NEW_KEY not in second.new


def test_a_sites_own_database_gets_the_image_of_pg_dump_unless_the_dumps_are_off():
    def has_image(**backup):
        made = cluster(ml={"database": DATABASE, "s3": S3}, backup=backup)
        return any("/postgresql:" in image for image in ADDON.images(made))

    assert has_image() and not has_image(ml_database=False)


def test_the_last_dump_is_neither_an_emptied_database_nor_what_a_restore_has_replaced():
    wanted = dump(2, "before-migration")
    assert latest([dump(1), wanted, dump(3, runs=0), dump(4, "before-restore")]) == wanted
    assert latest([dump(1, runs=0), dump(2, runs=0)]) == dump(2, runs=0)
    assert dump(99) is None and dump(1, mlflow="unknown").mlflow == ""


def test_the_dump_of_a_later_mlflow_is_refused():
    def refuse(made_by):
        follow_up = SimpleNamespace(refusals=())
        RestoreDatabase("last").refuse(
            SimpleNamespace(dump=dump(1, mlflow=made_by), mlflow="3.18.0", follow_up=follow_up, needs=())
        )

    refuse("3.9.0")
    with pytest.raises(InfraError, match=r"cannot read a database of MLflow 3\.19\.0"):
        refuse("3.19.0")


@pytest.mark.parametrize(
    ("fault", "option", "words"),
    [("run", "loses_results", "could no longer save"), ("dump", "loses_present", "cannot be dumped")],
)
def test_a_restore_loses_runs_or_the_present_database_only_on_request(tmp_path, monkeypatch, fault, option, words):
    steps = []

    def script(_platform, _master, command, *_):
        if fault == "dump" and command == "before-restore":
            raise InfraError("no room")
        steps.append(command)

    stand_ins = {
        "run_dump_script": script,
        "identities_of": lambda *_: [],
        "_decrypted_size": lambda *_: 1,
        "_uploaded": lambda *_: nullcontext("sum"),
        "_needs": lambda _: (Need(fault if fault == "run" else "schedule", "apps", "train"),),
        "_stop_mlflow": lambda *_: steps.append("stop"),
        "_load": lambda *_: steps.append("load"),
        "_for_tables_of": lambda _, platform: platform,
    }
    for name, stand_in in stand_ins.items():
        monkeypatch.setattr(restore_database, name, stand_in)
    context = SimpleNamespace(site=SimpleNamespace(directory=tmp_path))
    platform = SimpleNamespace(cluster=cluster(), context=context, locked=nullcontext)
    follow_up = SimpleNamespace(seen=SimpleNamespace(facts={"m1": None}), apply=lambda *_: None)
    planned = SimpleNamespace(dump=dump(1), file=tmp_path, follow_up=follow_up)
    person = SimpleNamespace(note=lambda _: None)
    with pytest.raises(InfraError, match=words):
        RestoreDatabase("last").apply(platform, person, planned)
    assert "stop" not in steps
    RestoreDatabase("last", **{option: True}).apply(platform, person, planned)
    assert steps[-2:] == ["stop", "load"]
