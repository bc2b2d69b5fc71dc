"""An earlier release builds a platform with a training, a schedule, an endpoint and a backup.

Today's code carries them on, and restores that backup. Each test uses the platform as the last one left it.
"""

import json
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial

import pytest
from earlier_release import earlier_release
from failure_site import configure, fetch, vault
from ml_site import BRIDGE, DOMAIN, HOSTS, LB, ml_platform, up
from platform_lab import PlatformLab, wait_for
from run_programs import cue, pod_of, started
from webhook import PORT, Webhook
from workbench_site import ONE_REPLICA, Member

from mlops_infra.pod.common.tracking import PROOF_TAG, tags_of

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/workbench/templates",
        "addons/workbench/unproved_schedules.py",
        "client/cli/renew_commands.py",
        "phases/record.py",
        "pod/contract/names.py",
        "pod/contract/programs_release.py",
    ),
]

LATEST = "0.6.0"
RELEASES = {LATEST: "9b488275", "0.5.0": "2ac697d4", "0.4.0": "3498d24c"}
SETTINGS = {
    "hosts": {"masters": [{**HOSTS["masters"][0], "taints": []}], "workers": None},
    "ml": {"registry": False},
    "workbench": {"enabled": True},
    # Release 0.4 lacks `compact`. These two leave room on two cores for the runs, and for the pods that `up` replaces.
    "ingress": {"replicas": 1},
    "metrics": {"enabled": False},
}
TRAINING = (
    "echo before >outputs/checkpoint; echo ready; until [ -e /tmp/go ]; do sleep 1; done; echo after >outputs/model"
)
NIGHTLY = 'test "$STAGE" = night; echo "it is $(cat version)"'
SHELL = ("--cpus=0.05", "--", "sh", "-ec")


@dataclass(frozen=True)
class Work:
    """What the earlier `mlops` has started."""

    member: Member
    training: str
    pod: str
    key: str
    saved_run: str
    bundle: str
    dump: str
    settings: dict


@pytest.fixture(scope="module", params=RELEASES)
def version(request):
    return request.param


@pytest.fixture(scope="module")
def earlier(version, tmp_path_factory, can_have_a_lab):
    directory = tmp_path_factory.mktemp("carried")
    release = partial(earlier_release, RELEASES[version], directory=directory / "source")
    with ml_platform(directory, release, mirrored=(), **SETTINGS) as lab:
        if version == LATEST:
            configure(lab.config, backup={"copies": [vault(lab.on, address=LB)], "volumes": {"enabled": True}})
            # Today's mirror gets the programs of these backups.
            PlatformLab(lab.config, lab.instance)("lab", "up", "--yes", timeout=900)
            lab.forget_later_keys()
            up(lab)
        yield lab


@pytest.fixture(scope="module")
def work(version, earlier):
    old = Member.logged_in(earlier, "ada")
    assert old("--version").stdout == f"mlops {version}\n"
    old.write("version", "the first version")
    old("run", "--every=* * * * *", "--name=nightly", "--env=STAGE=night", *SHELL, NIGHTLY)
    training = started(old, *SHELL, TRAINING)
    recording = ["--record"] if version == LATEST else []
    old("serve", *ONE_REPLICA, *recording, "--port=8000", "--canary=1s", "--", "python", "-m", "http.server")
    key = old("key", "shop").stdout.strip()
    assert next_scheduled_run(old, after=datetime.fromtimestamp(0, UTC))["state"] == "finished"
    old.write("version", "never sent")
    saved_run = old.json("run", *SHELL, "echo saved >outputs/result")["id"]
    bundle = ""
    dump = ""
    if version == LATEST:
        old.shell("echo of-the-team | mlops secret set DB_TOKEN")
        old.shell(f"echo http://{BRIDGE}:{PORT}/chat | mlops webhook set slack", rc=1)  # Nothing receives its test yet.
        assert old.call("shop", "/version?before-the-upgrade", key=key)[0] == 200
        dump = earlier.json("ml", "dump")["dumps"][0]["name"]
        earlier.json("backup", "volumes", timeout=900)
        bundle = earlier.json("backup", "etcd")["bundle"]
    return Work(old, training, pod_of(earlier, training), key, saved_run, bundle, dump, earlier.json("config", "show"))


@pytest.fixture(scope="module")
def ada(work):
    """The same person with the same grant, after today's `up` and with today's `mlops`."""
    lab = PlatformLab(work.member.lab.config, work.member.lab.instance)
    up(lab)
    return replace(work.member, lab=lab)


@pytest.fixture(scope="module")
def end_of_up(ada):
    return datetime.now(UTC)


def next_scheduled_run(member, after):
    """Waits for the end of a run of the schedule that began after this time, and returns it."""

    def last():
        return member.json("schedule", "nightly")["last"]

    wait_for(lambda: (ended := last()) and datetime.fromisoformat(ended["began"]) > after, 300, 5)
    return last()


def test_all_three_are_listed_and_the_endpoint_takes_its_key(version, ada, work, end_of_up):
    listed = ada.json("ps")
    assert [run["state"] for run in listed["runs"] if run["id"] == work.training] == ["running"]
    # `up` has renewed a schedule whose runs had no proof.
    assert [(one["name"], one["is_outdated"]) for one in listed["schedules"]] == [("nightly", version == LATEST)]
    assert [(one["name"], one["is_outdated"]) for one in listed["endpoints"]] == [("shop", True)]
    assert ada("key", "shop").stdout.strip() == work.key
    assert ada.call("shop", "/version", key=work.key) == (200, "the first version")
    assert ada.call("shop", "/version", key="wrong")[0] == 401


def test_the_applied_values_stay(ada, work):
    today = ada.lab.json("config", "show")
    # This platform has no logs, so no release has applied a version of Fluentd.
    applied = {name: version for name, version in work.settings["versions"].items() if name != "fluentd"}
    assert today["versions"].items() >= applied.items()
    assert today["network"]["backend"] == work.settings["network"]["backend"]


def test_ingress_nginx_sees_the_callers_address(ada):
    lists = {"office": f"{BRIDGE}/32", "inside": f"10.244.0.0/16,{LB}/32,10.119.42.11/32"}
    for name, ranges in lists.items():
        note = f"--annotation nginx.ingress.kubernetes.io/whitelist-source-range={ranges}"
        ada.lab.kubectl(f"-n apps create ingress {name} --class nginx --rule '{name}.{DOMAIN}/*=serve-shop:80' {note}")

    def answers():
        return [fetch(ada.lab, f"https://{name}.{DOMAIN}/", "-k", through=LB)[0] for name in lists]

    try:
        # Whoever passes the allow-list is asked for the endpoint's key.
        wait_for(lambda: answers() == [401, 403], 60, 2)
    finally:
        ada.lab.kubectl("-n apps delete ingress office inside")


def test_the_secret_the_webhook_and_the_records_stay(version, ada, tmp_path):
    if version != LATEST:
        pytest.skip("the earlier releases have none")
    ada("run", "--secret=DB_TOKEN", *SHELL, 'test "$DB_TOKEN" = of-the-team')
    ada("run", "--data=s3://datasets/records/shop:/records", *SHELL, "grep -rq before-the-upgrade /records")
    receiver = Webhook.start(tmp_path / "got", ada.lab.environment, BRIDGE)
    try:
        wait_for(lambda: ada("webhook", "test", "slack", rc=None).returncode == 0, 60, 2)
    finally:
        receiver.stop()
    assert receiver.kept.read_text().startswith("/chat ")


def test_the_training_finishes_in_its_pod_and_its_results_can_be_pulled_and_resumed(ada, work):
    assert work.pod and pod_of(ada.lab, work.training) == work.pod
    cue(ada.lab, work.training)
    ada("logs", "--follow", work.training, timeout=180)
    files = ada.json("pull", work.training)["files"]
    assert [(ada.folder / file).read_text() for file in sorted(files)] == ["before\n", "after\n"]
    resumed = ada("run", "--resume", work.training, *SHELL, "cat outputs/checkpoint outputs/model", timeout=180)
    assert "before\nafter\n" in resumed.stdout


def test_the_earlier_mlops_still_runs_and_pulls_what_todays_has_saved(version, ada, work):
    if version != LATEST:
        pytest.skip("only the `mlops` of the latest release has to keep working")
    new = ada.json("run", *SHELL, "echo new >outputs/model; echo home >~/score")["id"]
    assert "new\n" in work.member("run", "--resume", new, *SHELL, "cat outputs/model", timeout=180).stdout
    files = work.member.json("pull", new)["files"]
    assert sorted((ada.folder / file).read_text() for file in files) == ["home\n", "new\n"]


def test_the_schedule_fires_again_and_can_be_paused(ada, end_of_up):
    fired = next_scheduled_run(ada, after=end_of_up)
    assert ada.json("schedule", "nightly", "--pause")["is_paused"]
    assert fired["state"] == "finished", fired
    assert "it is the first version" in ada("logs", fired["id"]).stdout
    assert PROOF_TAG in tags_of(ada.tracked(ada.listed(fired["id"])["run"]))


def test_a_release_without_proofs_starts_no_run(version, work, ada):
    if version == LATEST:
        pytest.skip("its runs have a proof")
    refused = work.member("run", *SHELL, "true", rc=None)
    assert refused.returncode and "current `mlops`" in refused.stderr


def test_both_are_renewed_and_removed(version, ada, work):
    wait_for(lambda: not ada.json("schedule", "nightly")["present"], 120, 3)
    states = ada.json("renew", "nightly", "shop")
    assert states == {"nightly": "renewed" if version == LATEST else "current", "shop": "renewed"}
    assert "it is the first version" in ada("schedule", "nightly", "--now", timeout=180).stdout
    assert ada.call("shop", "/version", key=work.key) == (200, "the first version")
    assert ada.json("stop", "nightly", "shop", "--yes") == {"nightly": "removed", "shop": "removed"}


def test_the_earlier_release_does_not_bring_its_programs_back(earlier, ada):
    refused = earlier.run("--lab", "up", "--yes", "--no-smoke")
    assert refused.returncode and "upgrade mlops-infra" in refused.stdout + refused.stderr


def test_the_earlier_dump_brings_the_database_back(ada, work):
    if not work.dump:
        pytest.skip("only the latest release has made a dump")
    later = ada.json("run", *SHELL, "true")["run"]
    ada.lab.json("ml", "restore", "--database", work.dump, "--yes", timeout=1500)
    assert ada.tracked(ada.listed(work.saved_run)["run"])["info"]["status"] == "FINISHED"
    # MLflow refuses an unknown run in plain text.
    with pytest.raises(json.JSONDecodeError):
        ada.tracked(later)


def test_the_earlier_backup_brings_all_back_to_a_bare_server(ada, work):
    if not work.bundle:
        pytest.skip("only the latest release has made a backup")
    lab = ada.lab
    lab("lab", "reset", "master-1", "--yes", timeout=600)
    done = json.loads(lab.run("--lab", "--json", "backup", "restore", work.bundle, "--yes", timeout=2400).stdout)
    assert done["exit_code"] in (0, 2) and done["smoke"]["ok"], done
    assert "mlops-ml" not in str(done["empty_volumes"])
    assert lab.json("plan")["empty"]
    ada("pull", work.saved_run, "--to", "restored")
    assert (ada.folder / "restored/result").read_text() == "saved\n"
    wait_for(lambda: ada.call("shop", "/version", key=work.key) == (200, "the first version"), 420, 5)
    assert "it is the first version" in ada("schedule", "nightly", "--now", timeout=300).stdout
