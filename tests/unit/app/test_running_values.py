"""The values that a platform runs with reach every command, on any workstation."""

import json
from types import SimpleNamespace
from unittest import mock

import pytest
import test_team
from test_team import ADMIN, MASTERS

from mlops_infra.app.config_pull import pull_config
from mlops_infra.app.inputs.phase_inputs import values_copy
from mlops_infra.app.platform import Request, open_platform
from mlops_infra.app.restore.bundled_values import bundled_values
from mlops_infra.app.site.context import open_site
from mlops_infra.app.site.effective_config import effective_yaml
from mlops_infra.app.site.for_mirror import load_for_lab, load_for_mirror
from mlops_infra.app.site.running_values import note_values
from mlops_infra.app.user_files.before_apply import refuse_new_values
from mlops_infra.core import ReadText, Unreadable
from mlops_infra.errors import InfraError
from mlops_infra.migrations.unrecorded_values import earlier_values
from mlops_infra.migrations.wide_rights import wide_rights
from mlops_infra.model.cluster import ENCRYPTION_FILE
from mlops_infra.model.site import Site
from mlops_infra.phases.record import CONFIG_COPY, VALUES_COPY
from mlops_infra.phases.user_pods import POLICY

CONFIG = """\
name: site
ssh: {user: ops}
hosts:
  lb: [{name: lb, address: 192.0.2.2}]
  masters: [{name: m1, address: 192.0.2.11}, {name: m2, address: 192.0.2.12}, {name: m3, address: 192.0.2.13}]
  workers: [{name: w1, address: 192.0.2.21}]
"""
REGISTRY = "ingress: {domain: ml.example.org}\nml: {registry: true}\n"
OLD = ("1.31.4", "nginx", "vxlan", False)
NEW = ("1.36.7", "traefik", "vxlan-direct", True)
world = test_team.world


def main_values(cluster):
    return cluster.versions.kubernetes, cluster.ingress.controller, cluster.network.backend, cluster.encrypts_secrets


def planned(desk):
    return main_values(desk.plan().platform.cluster)


def opened(desk):
    """The platform as `status`, `access` and `backup` get it."""
    with open_platform(Request(desk.config)) as platform:
        return main_values(platform.cluster)


def trusting(desk):
    desk.site.directory.mkdir(parents=True, exist_ok=True)
    desk.site.known_hosts.touch()
    return desk


def built_by_release_0_5(hosts, text=CONFIG):
    """Returns its workstation."""
    desk = hosts.desk("ada", text)
    # That release needed no decision about backups.
    with mock.patch("mlops_infra.app.site.truth.backup_decision_findings", return_value=()):
        desk.up()
    for name in MASTERS:
        del hosts.hosts[name].files[VALUES_COPY]
    desk.site.values.unlink()
    desk.site.kubeconfig.touch()
    return desk


def make_bare(hosts):
    for host in hosts.hosts.values():
        host.files.clear()
        host.answers.clear()


def test_a_new_platform_gets_the_defaults_and_records_them(world):
    ada = world.desk("ada", CONFIG)
    assert planned(ada) == NEW and "new default" not in ada.said()
    ada.up()
    recorded = json.loads(world.text(VALUES_COPY))
    assert (recorded["versions.kubernetes"], recorded["ingress.controller"]) == NEW[:2]
    assert ada.plan().plan.is_empty and "new default" not in ada.said()


def test_an_earlier_platform_stays_as_it_runs_on_every_workstation(world):
    ada = built_by_release_0_5(world)
    assert main_values(open_site(ada.config).cluster) == OLD, "without a connection"
    assert planned(world.desk("bob", CONFIG)) == opened(trusting(world.desk("cy", CONFIG))) == OLD
    ada.up()
    assert planned(world.desk("di", CONFIG)) == OLD
    assert ada.plan().plan.is_empty


def test_config_show_the_mirror_and_the_lab_ask_the_masters_once(world, monkeypatch):
    built_by_release_0_5(world)
    monkeypatch.setattr("mlops_infra.app.site.recorded_values.transport_of", lambda *_: world.over_ssh())
    assert "controller: nginx" in effective_yaml(trusting(world.desk("bob", CONFIG)).config)[0]
    cy = trusting(world.desk("cy", CONFIG))
    assert main_values(load_for_mirror(cy.config)) == OLD
    monkeypatch.setattr("mlops_infra.app.site.recorded_values.transport_of", None)
    assert main_values(load_for_lab(cy.config)) == OLD


def test_an_applied_value_is_judged_by_the_running_kubernetes(world):
    text = CONFIG + "kubelet: {config: {singleProcessOOMKill: true}}\n"
    context = open_site(world.desk("ada", text).config, running=earlier_values(text))
    refuse_new_values(context, lambda: SimpleNamespace(config=text))
    with pytest.raises(InfraError) as caught:
        refuse_new_values(context, lambda: SimpleNamespace(config=CONFIG))
    assert "Kubernetes 1.31 has no field" in str(caught.value.problems)


def test_kept_rights_of_teams_get_warnings_until_the_file_names_them(world):
    text = CONFIG + REGISTRY + "teams: [{name: vision}, {name: speech}]\n"
    running = earlier_values(text)
    assert len(list(wide_rights(open_site(world.desk("ada", text).config, running=running).cluster))) == 3
    named = text.replace("registry: true", "registry: true, image_writers: [vision, speech], team_reserve: 0")
    (finding,) = wide_rights(open_site(world.desk("bob", named).config, running=running).cluster)
    assert "ml.bucket_writers" in finding.remedy


def test_a_new_lab_forgets_the_one_before_it(world):
    ada = world.desk("ada", CONFIG)
    lab = Site(ada.config, lab=True)
    note_values(lab, earlier_values(CONFIG))
    lab.overlay.write_text("{}\n")
    assert main_values(open_site(ada.config, lab=True).cluster) == OLD
    assert main_values(load_for_lab(ada.config)) == main_values(open_site(ada.config, lab=True).cluster) == NEW


def test_the_plan_names_each_arriving_default_once(world):
    ada = built_by_release_0_5(world)
    keys = ("access.confine_pods", "kubelet.protect_platform", "monitoring.login.enabled", "backup.schedule.enabled")
    said = ada.said()
    for setting in (*(f"{key}: false" for key in keys), "monitoring.grafana.volume: null"):
        assert said.count(f"(to decline it, set `{setting}`)") == 1
    assert ada.plan().platform.cluster.kubelet.protect_platform
    ada.up(phases=frozenset({"lb"}))
    assert "kubelet.protect_platform" in ada.said(), "a partial run has not brought it"
    ada.up()
    assert "new default" not in ada.said()


def test_a_declined_default_is_named_when_the_key_is_deleted(world):
    ada = built_by_release_0_5(world).write(CONFIG + "kubelet: {protect_platform: false}\n")
    assert "protect_platform" not in ada.said() and not ada.plan().platform.cluster.kubelet.protect_platform
    ada.up()
    assert "kubelet.protect_platform: false" in ada.write(CONFIG).said()


def test_what_an_earlier_platform_has_already_is_not_named(world):
    world.api[POLICY] = {"kind": POLICY.kind}
    said = (
        built_by_release_0_5(world, CONFIG + REGISTRY + "backup: {schedule: {enabled: true}}\n")
        .write(CONFIG + REGISTRY)
        .said()
    )
    assert "protect_platform" in said
    assert "login" not in said and "backup.schedule" not in said and "confine_pods" not in said


def test_a_deleted_key_stays_also_for_a_colleague_with_an_older_note(world):
    ada = world.desk("ada", CONFIG)
    ada.up()
    bob = trusting(world.desk("bob", CONFIG))
    bob.write(CONFIG + "network: {backend: vxlan}\n").up()
    bob.write(CONFIG).up()
    assert opened(bob)[2] == planned(ada)[2] == "vxlan"


def test_up_proposes_to_leave_a_harmful_version_and_a_later_part_never_gets_it(world):
    ada = built_by_release_0_5(world, CONFIG + REGISTRY)
    assert "mlops-infra upgrade apply distribution" in " ".join(ada.plan().plan.notes)
    make_bare(world)
    world.root = world.root / "other"
    world.root.mkdir()
    later = built_by_release_0_5(world).write(CONFIG + REGISTRY).plan()
    assert later.platform.cluster.versions.distribution == "3.1.5"
    assert "upgrade apply distribution" not in " ".join(later.plan.notes)


def test_one_master_is_enough(world):
    built_by_release_0_5(world)
    world.hosts["m1"].down = world.hosts["m2"].down = True
    world.serving = set()
    assert opened(trusting(world.desk("bob", CONFIG))) == OLD


def test_silent_masters_are_no_new_platform(world):
    ada = built_by_release_0_5(world)
    for name in MASTERS:
        world.hosts[name].down = True
    assert planned(ada) == OLD
    assert (
        "refuse: the platform's values for the keys that cluster.yaml omits are unknown"
        in world.desk("bob", CONFIG).said()
    )


@pytest.mark.parametrize("damage", [b"", b"{", b"[]", b"{}", None])
def test_values_that_cannot_be_read_are_neither_new_nor_earlier_ones(world, damage):
    ada = world.desk("ada", CONFIG + "network: {backend: host-gw}\n")
    ada.up()
    for name in MASTERS:
        if damage is None:
            world.hosts[name].answers[ReadText(VALUES_COPY)] = Unreadable("Input/output error")
        else:
            world.hosts[name].files[VALUES_COPY] = damage
    before = world.state()
    with pytest.raises(InfraError):
        world.desk("bob", CONFIG).up()
    assert world.state() == before
    assert planned(ada.write(CONFIG))[2] == "host-gw"


@pytest.mark.parametrize(("files", "values"), [((ADMIN, ENCRYPTION_FILE), NEW), ((ADMIN,), OLD)])
def test_a_first_up_that_ended_before_the_record_is_continued(world, files, values):
    world.hosts["m1"].files |= dict.fromkeys(files, b"")
    assert planned(world.desk("bob", CONFIG)) == values


def test_a_first_up_without_encryption_is_continued_only_where_it_began(world):
    text = CONFIG + "security: {encrypt_secrets: false}\n"
    ada = world.desk("ada", text)
    ada.up()
    for name in MASTERS:
        del world.hosts[name].files[VALUES_COPY], world.hosts[name].files[CONFIG_COPY]
    assert "on the workstation that began it" in world.desk("bob", text).said()
    assert planned(ada) == (*NEW[:3], False) and "refuse" not in ada.said()


def test_a_kubeconfig_on_a_second_workstation_is_no_sign_of_an_earlier_platform(world):
    world.desk("ada", CONFIG).up()
    world.hosts["m1"].down = True
    bob = trusting(world.desk("bob", CONFIG))
    assert opened(bob) == NEW
    bob.site.kubeconfig.touch()
    assert main_values(open_site(bob.config).cluster) == NEW
    bob.site.values.unlink()
    for name in MASTERS:
        world.hosts[name].files[VALUES_COPY] = b"{"
    assert "are unknown" in bob.said()


def test_a_version_that_an_interrupted_upgrade_has_left_behind_still_follows_kubernetes(world):
    ada = built_by_release_0_5(world).write(CONFIG + 'versions: {kubernetes: "1.36.7"}\n')
    context = open_site(ada.config, running=earlier_values(CONFIG))
    assert values_copy(context.with_version("containerd", "1.7.27"))["versions.containerd"] == "2.3.6"
    assert values_copy(context.with_version("kubernetes", "1.31.4"))["versions.containerd"] == "1.7.27"


def test_a_saved_plan_and_a_pulled_file_have_the_values_of_the_masters(world):
    ada = built_by_release_0_5(world)
    ada.up()
    assert (
        world.desk("job", CONFIG + "compact: true\n").plan().plan.digest()
        == ada.write(CONFIG + "compact: true\n").plan().plan.digest()
    )
    bob = world.desk("bob", CONFIG + "# mine\n")
    pull_config(open_site(bob.config), world.over_ssh(), test_team.Person())
    assert main_values(open_site(bob.config).cluster) == OLD


def test_bare_hosts_get_a_new_platform(world):
    ada = built_by_release_0_5(world)
    ada.up()
    make_bare(world)
    assert planned(ada) == NEW


def test_an_adopted_cluster_keeps_its_settings_and_gets_current_add_ons(world):
    ada = world.desk("ada", CONFIG.replace("address: 192.0.2.1", "adopted: true, address: 192.0.2.1"))
    world.hosts["m1"].files[ADMIN] = b""
    for cluster in (open_site(ada.config).cluster, ada.plan(adopt=True).platform.cluster):
        assert main_values(cluster) == OLD and not cluster.security.encrypt_secrets
        assert cluster.kubelet.config == {} and cluster.versions.prometheus == "3.13.5"


def test_a_bundle_has_the_values_of_its_platform():
    manifest = SimpleNamespace(host="m1", versions={"kubelet": "Kubernetes v1.35.12"})
    pending = CONFIG + 'versions: {kubernetes: "1.36.7"}\n'
    earlier = bundled_values(manifest, {f"hosts/m1{CONFIG_COPY}": pending.encode()}, "")
    assert (earlier["versions.kubernetes"], earlier["versions.containerd"]) == ("1.35.12", "1.7.27")
    assert earlier["ingress.controller"] == bundled_values(manifest, {}, CONFIG)["ingress.controller"] == "nginx"
    recorded = {"versions.kubernetes": "1.35.12", "ingress.controller": "traefik"}
    files = {f"hosts/m1{VALUES_COPY}": json.dumps(recorded).encode(), "cluster/cluster.yaml": CONFIG.encode()}
    assert bundled_values(manifest, files, "") == recorded


def test_an_upgrade_needs_no_versions_in_the_file(make_world):
    site = make_world(CONFIG)
    assert site.do("upgrade", to="1.32.3").exit_code == 0
    assert site.kubelets == {"1.32.3"}
    cluster = open_site(site.config).cluster
    assert main_values(cluster) == ("1.32.3", *OLD[1:]) and cluster.versions.prometheus == "2.53.3"
