"""The only server dies, and the commands of docs/how-to/dead-server.md bring back its last night.

With MLOPS_INFRA_TEST_PLATFORM it uses a running lab of examples/train-and-serve/cluster.yaml. It wipes that lab's host,
and leaves a destination in its file that no longer exists.
"""

import json
import re
import secrets
import shlex
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest
from failure_site import configure
from guide_commands import GUIDES, indented_commands
from instances import free_instance, state_of
from ml_site import EXAMPLES, running_lab, up
from platform_lab import PlatformLab, wait_for
from ssh_vault import Vault
from workbench_site import ONE_REPLICA, Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(5400),
    pytest.mark.covers(
        "docs/how-to/dead-server.md",
        "app/backup/newest.py",
        "app/restore",
        "phases/backup.py",
        "pod/contract/keys.py",
        "templates/backup",
    ),
]

SERVER = "master-1"
EXPORT, UNPACK, TRUST, RESTORE, RESUME = indented_commands(GUIDES / "dead-server.md")
LAB_UP = ("lab", "up", "--install", "--yes", "--minimal-mirror")


@dataclass(frozen=True)
class Site:
    """`early_bundle` is from before the destination. `key` is the copy of the backup key."""

    lab: PlatformLab
    vault: Vault
    ada: Member
    early_bundle: str
    key: Path


@dataclass(frozen=True)
class Work:
    """What the users had at night. `model` is both the name of a registered model and the text of its file."""

    run_id: str
    model: str
    bob: Member
    keys: dict[str, str]


def words_of(command, **values):
    """Returns the arguments of a command of the page, with these values for its placeholders."""
    values["/media/usb/mlops-key.txt"] = values.pop("key", "")
    return [str(values.get(word, word)) for word in shlex.split(command)[1:]]


def mlflow(member, path, body=None):
    login = '--cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
    data = f"--json {shlex.quote(json.dumps(body))}" if body else ""
    return json.loads(member.shell(f'curl -fsS {login} {data} "$MLFLOW_TRACKING_URI/api/2.0/mlflow/{path}"'))


@pytest.fixture(scope="module")
def site(tmp_path_factory, can_have_a_lab):
    folder = tmp_path_factory.mktemp("dead-server")
    lab = running_lab()
    if not lab:
        lab = PlatformLab(folder / "cluster.yaml", free_instance("d"))
        shutil.copyfile(EXAMPLES / "train-and-serve/cluster.yaml", lab.config)
    vault = Vault.created(folder / "vault", lab.config)
    first_file = lab.config.read_text()
    configure(lab.config, backup={"copies": [vault.destination]})
    configure(lab.config, backup={"nowhere": None})
    second_file = lab.config.read_text()
    try:
        lab(*LAB_UP, timeout=5000)
        with vault.serving(lab):
            lab.config.write_text(first_file)
            if not running_lab():
                up(lab)
            ada = Member.logged_in(lab, "ada")
            # Only the last test restores this one. It never reaches the destination.
            early = lab.run("--lab", "--json", "backup", "etcd")
            lab.config.write_text(second_file)
            up(lab)
            lab("--lab", *words_of(EXPORT, key=folder / "key.txt"))
            yield Site(lab, vault, ada, json.loads(early.stdout)["bundle"], folder / "key.txt")
    finally:
        if not running_lab():
            lab.run("lab", "down", "--yes")


@pytest.fixture(scope="module")
def work(site):
    """A day of work, the night's backups by the timers' units, and a key that is withdrawn in the morning."""
    ada = site.ada
    model = f"model-{secrets.token_hex(4)}"
    run = ada.json("run", "--cpus=0.05", "--", "sh", "-c", f"echo {model} >outputs/model.txt")
    mlflow(ada, "registered-models/create", {"name": model})
    source = f"runs:/{run['run']}/outputs"
    mlflow(ada, "model-versions/create", {"name": model, "source": source, "run_id": run["run"]})

    ada("stop", "shop", "--yes", rc=None)
    ada.write("index.html", "the shop")
    ada("serve", *ONE_REPLICA, "--port=8000", "--", "python", "-m", "http.server", "--bind", "127.0.0.1", "8000")
    keys = {caller: ada("key", "shop", "--add", caller).stdout.strip() for caller in ("app", "leaver")}
    ada.shell("printf 0123456789abcdef | mlops secret set DB_PASSWORD")
    nightly = ("--every=0 3 * * *", "--name=nightly", "--secret=DB_PASSWORD", "--cpus=0.05")
    ada("run", *nightly, "--", "sh", "-c", 'echo "length ${#DB_PASSWORD}"')
    bob = Member.logged_in(site.lab, "bob")

    site.lab.on(SERVER, "systemctl start mlops-infra-backup.service")
    site.lab.on(SERVER, "systemctl start mlops-infra-volumes.service")

    ada("key", "shop", "--withdraw", "leaver")
    site.lab.on(SERVER, "systemctl start mlops-infra-withdrawn-keys.service")
    assert len(site.vault.files("key*.revoked")) == 1
    return Work(run["id"], model, bob, keys)


def reinstall_server(lab):
    """Gives the server an empty disk and new host keys."""
    shutil.rmtree(state_of(lab.instance) / "host-keys" / SERVER)
    lab("lab", "reset", SERVER, "--yes")
    # This installs the GPU's driver again, and pins the new keys for the lab's own commands.
    lab(*LAB_UP, timeout=1500)


def restored(workstation, *words):
    done = workstation.run("--lab", "--json", *words, "--yes", timeout=2400)
    assert done.returncode in (0, 2), done.stderr[-4000:] + done.stdout[-2000:]
    answer = json.loads(done.stdout)
    assert answer["smoke"]["ok"] and not answer["empty_volumes"], answer
    return answer


def assert_has_ml_data(member, work):
    version = mlflow(member, f"model-versions/get?name={work.model}&version=1")["model_version"]
    assert version["status"] == "READY"
    shutil.rmtree(member.folder.parent / "pulled", ignore_errors=True)
    member("pull", work.run_id, "--to", "../pulled")
    (file,) = (member.folder.parent / "pulled").rglob("model.txt")
    assert file.read_text() == f"{work.model}\n"


def test_the_last_night_comes_back_without_server_and_workstation(site, work, tmp_path):
    reinstall_server(site.lab)
    # The new workstation has only the administrator's SSH key, the copy of the backup key, and one bundle.
    workstation = PlatformLab(tmp_path / "cluster.yaml", site.lab.instance)
    workstation.state.mkdir(parents=True)
    shutil.copy(site.lab.state / "id_ed25519", workstation.state)
    (nightly,) = site.vault.files("*.tar.age")
    bundle = shutil.copy(nightly, tmp_path)
    fingerprint = site.lab.on(SERVER, "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub").split()[1]

    workstation("--lab", *words_of(UNPACK, BUNDLE=bundle, key=site.key))
    workstation("--lab", *words_of(TRUST, FINGERPRINT=fingerprint))
    answer = restored(workstation, *words_of(RESTORE))

    assert (Path(answer["bundle"]).name, answer["fetched_from"]) == (nightly.name, "vault")
    assert answer["withdrawn_again"] == {"apps/shop": ["leaver"]}
    assert_has_ml_data(work.bob, work)
    wait_for(lambda: site.ada.call("shop", key=work.keys["app"]) == (200, "the shop"), 300, 3)
    assert site.ada.call("shop", key=work.keys["leaver"])[0] == 401
    assert "length 16" in site.ada.shell("mlops schedule nightly --now 2>&1")
    suspended = "-n apps get cronjob scheduled-nightly -o jsonpath={.spec.suspend}"
    assert site.lab.kubectl(suspended) == "true"
    site.ada(*words_of(RESUME))
    assert site.lab.kubectl(suspended) == "false"


def refusal(lab, *words):
    done = lab.run("--lab", *words, "--yes")
    assert done.returncode
    assert not lab.on(SERVER, "ls /etc/kubernetes", check=False), "the server is still bare"
    return " ".join((done.stdout + done.stderr).split())


def test_a_bare_server_gets_neither_a_guessed_backup_nor_a_platform_without_backups(site, work, tmp_path):
    reinstall_server(site.lab)
    nightly = site.vault.files("*.tar.age")[-1]
    unmounted = nightly.parent.rename(tmp_path / "unmounted")
    try:
        assert "because vault cannot be read" in refusal(site.lab, "backup", "restore")
    finally:
        unmounted.rename(nightly.parent)

    # Only its name says which CA a bundle has, so this copy stands in for the bundle of a second platform.
    other = Path(shutil.copy(nightly, nightly.with_name(re.sub(r"-ca\w+", f"-ca{'0' * 12}", nightly.name))))
    try:
        said = refusal(site.lab, "backup", "restore")
    finally:
        other.unlink()
    assert nightly.name in said and other.name in said

    text = site.lab.config.read_text()
    configure(site.lab.config, backup={"copies": None})
    try:
        assert "does not say where the backups of this new platform go" in refusal(site.lab, "up")
    finally:
        site.lab.config.write_text(text)


def test_the_ml_data_comes_back_with_a_bundle_from_before_its_first_backup(site, work):
    reinstall_server(site.lab)
    answer = restored(site.lab, "backup", "restore", site.early_bundle)
    assert answer["reserved_volumes"] == ["mlops-ml/dump"]
    assert_has_ml_data(site.ada, work)
