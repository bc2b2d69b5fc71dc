"""The user's charts and manifests, with the real Helm. Each test uses the platform as the last one left it."""

import copy
import json
import shutil
import signal
import subprocess
import sys

import pytest
from addon_site import BRIDGE, CHARTS, LOGIN, chart_servers, small_platform
from failure_site import configure
from platform_lab import MAIN, wait_for

from mlops_infra.app.inputs.site_files import site_files
from mlops_infra.app.site.context import open_site
from mlops_infra.cache import cache_directory
from mlops_infra.mirror import default_directory
from mlops_infra.phases.user_addons.helm import PROGRAM

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers("app/user_addons", "phases/user_addons", "app/user_files", "templates/addons"),
]

PASSWORD, CACHE = "db-word-4711", cache_directory() / "charts"
READER = {"version": "1.0.0", "user": LOGIN[0], "password": {"file": "chart-word"}}
ADDONS = {
    "team": {"namespace": "team", "manifests": "manifests/", "needs": ["operator"]},
    "operator": {
        "namespace": "operators",
        "chart": {"repository": f"oci://{BRIDGE}:5001/charts", "name": "operator", "plain_http": True, **READER},
    },
    "shop": {
        "namespace": "shop",
        "chart": {"repository": f"http://{BRIDGE}:8879", "name": "shop", **READER},
        "values": "shop.yaml",
        "secrets": {"auth.password": {"file": "db-word"}},
        "timeout": 30,
    },
    "folder": {"chart": "charts/shop"},
    "patched": {"manifests": "overlay"},
}
TEAM = """\
apiVersion: example.test/v1
kind: Cactus
metadata: {name: first}
spec: {spines: yes}
---
apiVersion: v1
kind: Secret
metadata: {name: token}
stringData: {word: team-word-0815}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 0.5Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: notes}
spec:
  replicas: 1
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  volumeClaimTemplates:
    - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: token, secret: {secretName: token, defaultMode: 0440}}]
      containers: [{name: notes, image: "busybox:1.36.1", command: [sleep, "86400"]}]
"""
FILES = {
    "chart-word": LOGIN[1],
    "db-word": PASSWORD,
    "shop.yaml": "volume: yes\nunused: null\n",
    "manifests/team.yml": TEAM,
    "overlay/kustomization.yaml": "namePrefix: our-\nresources: [map.yaml]\n",
    "overlay/map.yaml": "{apiVersion: v1, kind: ConfigMap, metadata: {name: map}, data: {day: '2026-01-01'}}\n",
}


def write(lab, files):
    for name, text in files.items():
        (lab.config.parent / name).parent.mkdir(parents=True, exist_ok=True)
        (lab.config.parent / name).write_text(text)


def declare(lab, addons):
    configure(lab.config, addons=[{"name": name, **copy.deepcopy(one)} for name, one in addons.items()])


def up(lab, rc=0):
    done = lab.run("--lab", "up", "--yes", "--no-smoke", "-v", timeout=900)
    assert done.returncode == rc, done.stdout[-5000:] + done.stderr[-3000:]
    return " ".join((done.stdout + done.stderr).split())


def plan(lab):
    return " ".join(lab.run("--lab", "plan").stdout.split())


def helm(lab, words):
    return lab.on("master-1", f"KUBECONFIG=/etc/kubernetes/admin.conf {PROGRAM} {words}")


def releases(lab):
    return {one["name"]: one["status"] for one in json.loads(helm(lab, "list -A -o json"))}


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    with small_platform(tmp_path_factory.mktemp("addons")) as made:
        yield made


@pytest.fixture(scope="module", autouse=True)
def served(lab, tmp_path_factory):
    """The workstation has an empty cache, and kubectl for the kustomization."""
    home = tmp_path_factory.mktemp("served")
    write(lab, FILES)
    shutil.copytree(CHARTS, lab.config.parent / "charts", dirs_exist_ok=True)
    shutil.rmtree(CACHE, ignore_errors=True)
    kubectl = next(default_directory().parent.glob("**/kubernetes-*/kubectl"))
    (home / "bin").mkdir()
    (home / "bin/kubectl").symlink_to(kubectl)
    with pytest.MonkeyPatch.context() as patch, chart_servers(lab, home):
        patch.setenv("PATH", f"{home / 'bin'}:{lab.environment['PATH']}")
        yield


def test_they_are_installed_in_order_and_no_secret_is_shown(lab):
    declare(lab, ADDONS)
    lab("validate")
    shown = plan(lab) + up(lab)
    assert "+ Deployment shop/shop" in shown
    assert PASSWORD not in shown and "team-word" not in shown
    assert not [file for file in lab.state.glob("runs/*/*") if PASSWORD in file.read_text()]
    assert releases(lab) == dict.fromkeys(("operator", "shop", "folder"), "deployed")
    assert lab.kubectl("-n shop logs job/shop-migrate") == "revision 1\n"
    assert PASSWORD in lab.kubectl("-n shop exec deployment/shop -- sh -c 'echo kept >/data/word; echo $DATABASE'")
    assert lab.kubectl("get cactus first -o jsonpath={.spec.spines}") == "true"
    assert lab.kubectl("-n team get pod notes-0 -o jsonpath={..secret.defaultMode}") == "288"
    assert lab.kubectl("get configmap our-map -o jsonpath={.data.day}") == "2026-01-01"
    assert lab.json("plan")["empty"]
    listed = {one["name"]: one for one in json.loads(lab.run("--lab", "--json", "status").stdout)["addons"]}
    assert listed["shop"] == {"name": "shop", "version": "1.0.0", "ready": 1, "wanted": 1}


def test_drift_is_shown_and_repaired(lab):
    lab.kubectl(f"-n shop set env deployment/shop GREETING=edited DATABASE={PASSWORD}")
    lab.kubectl("-n team scale statefulset notes --replicas=2")
    lab.kubectl("-n team delete secret token")
    lab.kubectl("delete secret folder")
    shown = plan(lab)
    assert "[GREETING].value: ********" in shown and "spec.replicas: 2 → 1" in shown and PASSWORD not in shown
    assert "+ Secret team/token" in shown and "+ Secret default/folder" in shown
    found = json.loads(lab.run("--lab", "--json", "doctor", "--only", "addons").stdout)["findings"]
    assert len([one for one in found if one["check"] == "addons.state"]) == 3
    lab.json("addons", "apply", "--yes")
    assert lab.json("plan")["empty"]
    assert lab.kubectl("-n shop exec deployment/shop -- sh -c 'echo $GREETING'") == "hello\n"


def test_a_failed_upgrade_says_why_and_is_rolled_back(lab):
    write(lab, {"shop.yaml": "image: busybox:0.0.0\n"})
    assert "values differ: image, unused, volume" in plan(lab)
    said = up(lab, rc=3)
    assert "busybox:0.0.0" in said and "shop is rolled back" in said
    write(lab, FILES)
    assert releases(lab)["shop"] == "deployed"
    up(lab)
    assert lab.json("plan")["empty"]
    assert lab.kubectl("-n shop exec deployment/shop -- cat /data/word") == "kept\n"


def test_broken_files_are_named_and_stop_nothing_else(lab):
    write(lab, {"shop.yaml": "image: null\n", "manifests/more.yaml": "kind: [\n"})
    configure(lab.config, access={"operator_namespaces": ["apps", "more"]})
    assert "manifests/more.yaml" in lab.run("validate").stderr
    said = up(lab, rc=3)
    assert "shop 1.0.0 with shop.yaml" in said and "an image is needed" in said and "manifests/more.yaml" in said
    assert lab.kubectl("get namespace more -o name") and lab.kubectl("-n team get statefulset notes -o name")
    (lab.config.parent / "manifests/more.yaml").unlink()
    write(lab, FILES)
    assert lab.json("plan")["empty"]


def test_an_upgrade_whose_helm_was_killed_goes_on(lab):
    write(lab, {"shop.yaml": "volume: yes\ngreeting: again\n"})
    child = lab.start("--lab", "up", "--yes", "--no-smoke")
    pending = "kubectl --kubeconfig /etc/kubernetes/admin.conf -n shop get secret -l status=pending-upgrade -o name"
    wait_for(lambda: bool(lab.on("master-1", pending)), 60, 0.1)
    child.send_signal(signal.SIGINT)
    lab.on("master-1", "kill -KILL $(pgrep -x helm)")
    child.communicate(timeout=120)
    up(lab)
    assert lab.kubectl("-n shop exec deployment/shop -- sh -c 'echo $GREETING'") == "again\n"
    assert lab.json("plan")["empty"]


def test_a_release_of_somebody_else_is_adopted_only_when_asked(lab):
    url = f"http://{':'.join(LOGIN)}@{BRIDGE}:8879/shop-1.0.0.tgz"
    lab.on("master-1", f"curl -sfo /root/shop.tgz {url}")
    helm(lab, "install theirs /root/shop.tgz --set greeting=theirs --server-side=false")
    assert lab.json("plan")["empty"]
    declare(lab, ADDONS | {"theirs": {"chart": "charts/shop"}})
    assert "somebody else installed this release" in up(lab, rc=3)
    write(lab, {"wrong.yaml": "image: busybox:0.0.0\n"})
    declare(lab, ADDONS | {"theirs": {"chart": "charts/shop", "adopt": True, "values": "wrong.yaml", "timeout": 10}})
    assert "theirs is rolled back" in up(lab, rc=3)
    declare(lab, ADDONS)
    up(lab)
    assert releases(lab)["theirs"] == "deployed"
    declare(lab, ADDONS | {"theirs": {"chart": "charts/shop", "adopt": True}})
    up(lab)
    assert json.loads(helm(lab, "get values theirs -o json")) in (None, {})
    assert lab.json("plan")["empty"]


def test_a_chart_that_needs_the_cluster_is_planned_with_it(lab):
    template = """\
{{ $token := (lookup "v1" "Secret" "team" "token").data | required "no token" }}
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ required "a name is needed" .Values.name }} }
data: {copy: {{ $token.word | b64dec }} }
"""
    write(lab, {"asks/Chart.yaml": "{apiVersion: v2, name: asks, version: 1.0.0}", "asks/templates/a.yaml": template})
    write(lab, {"asks.yaml": "name: first\n"})
    declare(lab, ADDONS | {"asks": {"chart": "asks", "values": "asks.yaml"}})
    shown = plan(lab) + up(lab)
    assert "+ ConfigMap default/first" in shown and "team-word" not in shown
    assert lab.json("plan")["empty"]
    write(lab, {"asks.yaml": "name: second\n"})
    assert "- ConfigMap default/first" in plan(lab)
    write(lab, {"asks.yaml": "nmae: second\n"})
    assert "a name is needed" in plan(lab)
    declare(lab, ADDONS)
    up(lab)


def test_a_mirror_gets_the_charts_and_replaces_their_repositories(lab):
    inside, kept = ["ip", "netns", "exec", f"lab{lab.instance}-net"], default_directory() / "files/charts"
    try:
        build = [sys.executable, "-c", MAIN, "--lab", "mirror", "build"]
        subprocess.run([*inside, *build], env=lab.environment, check=True)
        assert {file.name for file in kept.rglob("*.tgz")} == {"shop-1.0.0.tgz", "operator-1.0.0.tgz"}
        shutil.rmtree(CACHE)
        write(lab, {"chart-word": "wrong"})
        assert lab.json("plan")["empty"]
    finally:
        write(lab, {"chart-word": LOGIN[1]})
        shutil.rmtree(kept, ignore_errors=True)


def test_bundles_have_their_files_and_a_broken_one_stops_no_restore(lab):
    names = {f"files/{name}" for name in (*FILES, "charts/shop/templates/all.yaml")}
    assert names <= site_files(open_site(lab.config)).keys()
    write(lab, {"manifests/more.yaml": "kind: [\n"})
    lab.json("backup", "etcd")
    lab.kubectl("delete deployment folder")
    done = lab.json("backup", "restore", "--roll-back", "--yes", rc=2, timeout=900)
    assert done["smoke"]["ok"] and "addons.state" in {one["check"] for one in done["doctor"]["findings"]}, done
    assert lab.kubectl("get deployment folder -o name")
    (lab.config.parent / "manifests/more.yaml").unlink()


def test_those_that_leave_the_file_are_removed_but_their_data_stays(lab):
    declare(lab, {})
    assert lab.run("--lab", "up").returncode != 0 and releases(lab), "not without a confirmation"
    assert "PersistentVolumeClaim shop stays" in up(lab)
    assert releases(lab) == {}
    wait_for(lambda: not lab.kubectl("-n team get pods,statefulsets,secrets -o name"), 30)
    assert lab.kubectl("-n team get pvc/notes pvc/data-notes-0 -o jsonpath={..deletionTimestamp}") == ""
    assert lab.kubectl("get crd/cacti.example.test -o name") and not lab.kubectl("get cacti -o name")
    assert lab.json("plan")["empty"]
    declare(lab, {"shop": ADDONS["shop"]})
    up(lab)
    assert lab.kubectl("-n shop exec deployment/shop -- cat /data/word") == "kept\n"
    declare(lab, {})
    up(lab)
