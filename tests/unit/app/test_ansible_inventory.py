"""`init --from-ansible`: inventories of several kinds, and the cluster.yaml that each becomes."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path
from textwrap import dedent

import pytest

from mlops_infra.app.init.ansible.inventory import read_inventory
from mlops_infra.cli.main import run
from mlops_infra.model.load import load_cluster
from mlops_infra.render.foreign import evaluate

KUBESPRAY = """\
    all:
      hosts:
        node1: {ansible_host: 198.51.100.11, ip: 10.3.0.11, access_ip: 10.3.0.11}
        node2:
          ansible_host: 198.51.100.12
          ip: 10.3.0.12
          node_labels: {gpu: "true"}
          node_taints: ["gpu=true:NoSchedule"]
        jump: {ansible_host: 198.51.100.9, ansible_user: ops, ansible_port: 2200}
      children:
        kube_control_plane:
          hosts:
            node1:
        kube_node:
          hosts:
            node1:
            node2:
        etcd:
          hosts:
            node1:
        k8s_cluster:
          children:
            kube_control_plane:
            kube_node:
        calico_rr:
          hosts: {}
        bastion:
          hosts:
            jump:
      vars:
        ansible_user: ubuntu
        ansible_password: !vault |
          $ANSIBLE_VAULT;1.1;AES256
          62313365396662343061393464336163
    """
BESIDE = {
    "hosts": """\
        # no suffix
        [lb]
        balancer ansible_host=10.3.0.5
        [k8s_masters]
        cp-[01:03]
        [k8s_masters:vars]
        ansible_port = 2222   # not 22
        ansible_user = "wrong"
        [gpu_nodes]
        gpu-a ansible_host="10.3.0.31" ansible_port=22 #rack 7
        [databases]
        db-1 ansible_host=10.3.0.41
        [site:children]
        k8s_masters
        gpu_nodes
        """,
    "group_vars/all/login.yml": "ansible_user: deploy\nadmin: ops\nansible_become_password: hunter2\n",
    "group_vars/all/secret.yml": "$ANSIBLE_VAULT;1.1;AES256\n6231336539\n",
    "group_vars/site.yaml": "node_labels: {site: north}\n",
    "group_vars/gpu_nodes.json": '{"ansible_user": "{{ admin }}"}',
    "host_vars/cp-01.yml": "ansible_host: 10.3.0.11\n",
    "host_vars/cp-02": "ansible_host: 10.3.0.12\n",
    "host_vars/cp-03/main.yml": "ansible_host: 10.3.0.13\n",
}


@dataclass(frozen=True)
class Case:
    """Files (the first is the inventory), the lines of cluster.yaml without comments, and parts of the notes."""

    files: dict[str, str]
    written: str
    notes: tuple[str, ...] = field(default=())


CASES = {
    "kubespray": Case(
        {"hosts.yaml": KUBESPRAY},
        """\
        name: mlops
        ssh:
          user: ubuntu
          bastion: {address: 198.51.100.9, user: ops, port: 2200}
        hosts:
          masters:
            - {name: node1, address: 198.51.100.11, internal_address: 10.3.0.11, taints: []}
          workers:
            - {name: node2, address: 198.51.100.12, internal_address: 10.3.0.12, labels: {gpu: "true"}, \
taints: [{key: gpu, value: "true", effect: NoSchedule}]}
        """,
        ("the SSH password was not copied",),
    ),
    "variables beside": Case(
        BESIDE,
        """\
        name: mlops
        ssh:
          user: deploy
          port: 2222
        hosts:
          lb:
            - {name: balancer, address: 10.3.0.5, ssh: {port: 22}}
          masters:
            - {name: cp-01, address: 10.3.0.11, labels: {site: north}}
            - {name: cp-02, address: 10.3.0.12, labels: {site: north}}
            - {name: cp-03, address: 10.3.0.13, labels: {site: north}}
          workers:
            - {name: gpu-a, address: 10.3.0.31, labels: {site: north}, ssh: {user: ops, port: 22}}
        """,
        (
            "gpu-a: taken as a worker because of the group `gpu_nodes`",
            "db-1: not taken from `databases`",
            "the sudo password was not copied",
            "secret.yml: encrypted with Ansible Vault",
        ),
    ),
    "k3s behind a jump host": Case(
        {
            "hosts.ini": """\
            [server]
            10.3.0.11 hostname=Main_1
            [agent]
            10.3.0.21:2222
            [k3s_cluster:children]
            server
            agent
            [all:vars]
            ansible_user=ops
            cluster_name=edge
            ansible_ssh_common_args='-oBatchMode=yes -o ProxyCommand="ssh -i ~/.ssh/jump -W %h:%p -q a@gw -p 2200"'
            """
        },
        """\
        name: edge
        ssh:
          user: ops
          bastion: {address: gw, user: a, port: 2200, identity: ~/.ssh/jump}
        hosts:
          masters:
            - {name: main-1, address: 10.3.0.11}
          workers:
            - {name: host-10-3-0-21, address: 10.3.0.21, ssh: {port: 2222}}
        """,
        ("the jump host `gw` has no domain",),
    ),
    "balancers with a shared address": Case(
        {
            "hosts.ini": """\
            [haproxy]
            lb1 ansible_host=10.3.0.8
            lb2 ansible_host=10.3.0.9
            [masters]
            m1 ansible_host=10.3.0.11
            [workers]
            m1-again ansible_host=10.3.0.11
            w1 ansible_host=10.3.0.21
            [all:vars]
            ansible_ssh_user=root
            ansible_become_method=su
            keepalived_vip=10.3.0.7/24
            keepalived_interface=ens3
            kube_version=v1.31.4
            """
        },
        """\
        name: mlops
        ssh:
          user: root
        hosts:
          lb:
            - {name: lb1, address: 10.3.0.8}
            - {name: lb2, address: 10.3.0.9}
          masters:
            - {name: m1, address: 10.3.0.11, taints: []}
          workers:
            - {name: w1, address: 10.3.0.21}
        lb:
          vip: {address: 10.3.0.7, interface: ens3}
        """,
        ("`ansible_become_method: su` was not taken", "`kube_version` (set `versions.kubernetes`"),
    ),
    "a balancer on a master, with IPv6 for SSH": Case(
        {
            "hosts.ini": """\
            [masters]
            m1 ansible_host=2001:db8::11 ip=10.3.0.11 node_taints='["a:NoExecute"]'
            [loadbalancer]
            m1
            [etcd]
            e1 ansible_host=2001:db8::31
            [all:vars]
            ansible_user=ops
            """
        },
        """\
        name: mlops
        ssh:
          user: ops
        hosts:
          masters:
            - {name: m1, address: "2001:db8::11", internal_address: 10.3.0.11, \
taints: [{key: node-role.kubernetes.io/control-plane, effect: NoSchedule}, {key: a, effect: NoExecute}]}
        """,
        ("m1: not taken as a load balancer", "e1: not taken from `etcd`: etcd runs on the masters"),
    ),
    "groups with the name of the site, behind a balancer": Case(
        {
            "hosts.ini": """\
            [prod_masters]
            m1 ansible_host=10.3.0.11 ansible_ssh_common_args="-J lb"
            [prod_workers]
            w1 ansible_host=10.3.0.21 ansible_ssh_extra_args='-o ProxyJump=ops@198.51.100.9:22'
            w2 ansible_host=10.3.0.22 node_labels="rack={{ rack }},disk=ssd" rack=r7
            [prod_lb]
            lb ansible_host=198.51.100.9
            [all:vars]
            ansible_user=ops
            """
        },
        """\
        name: mlops
        ssh:
          user: ops
          bastion: {address: 198.51.100.9}
        hosts:
          lb:
            - {name: lb, address: 198.51.100.9}
          masters:
            - {name: m1, address: 10.3.0.11}
          workers:
            - {name: w1, address: 10.3.0.21}
            - {name: w2, address: 10.3.0.22, labels: {rack: r7, disk: ssd}}
        """,
        ("w2: reached through `ssh.bastion` (198.51.100.9) too",),
    ),
    "different jump hosts, one of them a row of two": Case(
        {
            "hosts.ini": """\
            [master_nodes]
            m1 ansible_host=10.3.0.11 ansible_ssh_args='-J ops@198.51.100.8:2200'
            [worker_nodes]
            w1 ansible_host=10.3.0.21 ansible_ssh_common_args='-o ProxyCommand="ssh -J gw1 -W %h:%p b@gw2"'
            w2 ansible_host=10.3.0.22 ansible_ssh_common_args='-o ProxyCommand="tunnel %h"'
            [bastion_east]
            east ansible_host=198.51.100.8
            [all:vars]
            ansible_user=ops
            """
        },
        """\
        name: mlops
        ssh:
          user: ops
        hosts:
          masters:
            - {name: m1, address: 10.3.0.11}
          workers:
            - {name: w1, address: 10.3.0.21}
            - {name: w2, address: 10.3.0.22}
        """,
        (
            "m1: `ProxyJump ops@198.51.100.8:2200` was not taken",
            "w1: `ProxyJump gw1,b@gw2` was not taken",
            "w2: the `ProxyCommand` was not taken: it does not call ssh",
        ),
    ),
    "templates": Case(
        {
            "hosts.yml": """\
            all:
              vars:
                ansible_host: "{{ net }}.{{ octet }}"
                ansible_user: "{{ admin | default('ops') }}"
                ansible_ssh_private_key_file: "~/.ssh/{{ key | lower }}"
                ansible_ssh_common_args: -J {{ hostvars[groups['bastion'][0]].ansible_host }}
                net: 10.3.0
                site: North
                key: "{{ site }}.pem"
                common: {site: "{{ site }}", rack: 0}
                node_labels: "{{ common }}"
                cluster_name: "{{ ansible_date_time.year }}"
              children:
                bastion: {hosts: {jump: {ansible_host: 198.51.100.9}}}
                masters: {hosts: {m1: {octet: 11}}}
                workers: {hosts: {w1: {octet: 21, rack: "{{ rack }}", node_labels: {rack: "{{ rack }}"}}}}
            """
        },
        """\
        name: mlops
        ssh:
          user: ops
          identity: ~/.ssh/north.pem
          bastion: {address: 198.51.100.9}
        hosts:
          masters:
            - {name: m1, address: 10.3.0.11, labels: {site: North, rack: "0"}}
          workers:
            - {name: w1, address: 10.3.0.21}
        """,
        (
            "m1: `cluster_name` is a template that only Ansible can evaluate",
            "w1: `node_labels` is a template that only Ansible can evaluate, and was not taken (it refers to itself)",
        ),
    ),
    "roles in variables, and hosts without one": Case(
        {
            "hosts.ini": """\
            spare ansible_host=10.3.0.99
            [k8s_nodes]
            a ansible_host=10.3.0.11 kubernetes_role=master node_taints=node-role.kubernetes.io/control-plane:NoSchedule
            b ansible_host=10.3.0.21 kubernetes_role=node ip=eth0
            [k8s_windows]
            c ansible_host=10.3.0.22 ansible_connection=winrm ansible_port=5986
            [workers_disabled]
            d ansible_host=10.3.0.23
            [all:vars]
            ansible_user=ops
            cluster_name=Prod_1
            """
        },
        """\
        name: prod-1
        ssh:
          user: ops
        hosts:
          masters:
            - {name: a, address: 10.3.0.11, taints: [{key: node-role.kubernetes.io/control-plane, effect: NoSchedule}]}
          workers:
            - {name: b, address: 10.3.0.21}
        """,
        (
            "c: not taken: Windows is not supported",
            "b: `eth0` is not an IP address",
            "spare: not taken: in no group that has a role in the cluster",
            "d: not taken from `workers_disabled`",
        ),
    ),
    "the port of the API, and an address that nothing has": Case(
        {
            "hosts.ini": """\
            [lb_servers]
            lb ansible_host=10.3.0.8
            [masters]
            m1 ansible_host=10.3.0.11
            [workers]
            w1 ansible_host=10.3.0.21
            [all:vars]
            ansible_user=ops
            control_plane_endpoint=k8s-api:8443
            kube_vip_address=10.3.0.7
            metal_lb_ip_range=10.3.0.200-10.3.0.220
            """
        },
        """\
        name: mlops
        control_plane_endpoint: k8s-api
        ssh:
          user: ops
        hosts:
          lb:
            - {name: lb, address: 10.3.0.8}
          masters:
            - {name: m1, address: 10.3.0.11}
          workers:
            - {name: w1, address: 10.3.0.21}
        lb:
          api_port: 8443
        """,
        ("the address of the API, 10.3.0.7, was not taken", "`metal_lb_ip_range` (set `metallb.pool`"),
    ),
    "the output of ansible-inventory --list": Case(
        {
            "hosts.json": json.dumps(
                {
                    "_meta": {
                        "hostvars": {"a": {"ansible_host": {"__ansible_unsafe": "10.3.0.11"}, "ansible_user": "ops"}}
                    },
                    "all": {"children": ["ungrouped", "kube_control_plane"]},
                    "kube_control_plane": {"hosts": ["a"]},
                }
            )
        },
        """\
        name: mlops
        ssh:
          user: ops
        hosts:
          masters:
            - {name: a, address: 10.3.0.11}
        """,
    ),
    "cluster.yml of RKE": Case(
        {
            "cluster.yml": """\
            ssh_key_path: ~/.ssh/rke
            nodes:
              - {address: 198.51.100.11, internal_address: 10.3.0.11, user: ops, role: [controlplane, etcd]}
              - {address: 198.51.100.21, user: ops, role: [worker], hostname_override: w1, labels: {disk: ssd}}
            bastion_host: {address: 198.51.100.9, user: jump}
            """
        },
        """\
        name: mlops
        ssh:
          user: ops
          identity: ~/.ssh/rke
          bastion: {address: 198.51.100.9, user: jump}
        hosts:
          masters:
            - {name: host-198-51-100-11, address: 198.51.100.11, internal_address: 10.3.0.11}
          workers:
            - {name: w1, address: 198.51.100.21, labels: {disk: ssd}}
        """,
    ),
    "cluster.yaml of KubeMarine": Case(
        {
            "cluster.yaml": """\
            node_defaults: {username: ops, keyfile: ~/.ssh/id}
            nodes:
              - {name: lb, internal_address: 10.3.0.8, roles: [balancer]}
              - {name: m1, internal_address: 10.3.0.11, roles: [control-plane, worker]}
            """
        },
        """\
        name: mlops
        ssh:
          user: ops
          identity: ~/.ssh/id
        hosts:
          lb:
            - {name: lb, address: 10.3.0.8}
          masters:
            - {name: m1, address: 10.3.0.11, taints: []}
        """,
    ),
}


def write(folder: Path, files: dict[str, str]) -> Path:
    """Returns the path of the first file."""
    for name, text in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(dedent(text))
    return folder / next(iter(files))


@pytest.fixture(autouse=True)
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory that gets cluster.yaml."""
    path = tmp_path / "site"
    path.mkdir()
    monkeypatch.chdir(path)
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.delenv("MLOPS_INFRA_CONFIG", raising=False)
    monkeypatch.delenv("MLOPS_INFRA_LAB", raising=False)
    return path


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_an_inventory_becomes_a_valid_cluster(
    case: Case, tmp_path: Path, site: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    inventory = write(tmp_path / "inventory", case.files)
    assert run(["init", "--from-ansible", str(inventory)]) == 0, capsys.readouterr().err
    lines = (site / "cluster.yaml").read_text().splitlines()
    assert ("compact: true" in lines) == (len(load_cluster(site / "cluster.yaml").cluster.nodes) == 1)
    written = [line for line in lines if line.strip() and not line.lstrip().startswith("#") and line != "compact: true"]
    expected = dedent(case.written).splitlines()
    if "  lb:" in expected:
        expected += [*["lb:"] * ("lb:" not in expected), "  ingress: {proxy_protocol: true}"]
    assert written == expected
    said = capsys.readouterr().err
    assert [note for note in case.notes if said.count(note) != 1] == []
    assert said.count(str(inventory.parent)) == len(case.notes)
    assert "hunter2" not in said


LIKE_ANSIBLE = {
    "ini": {
        "hosts.ini": """\
            lonely
            [a]
            n[1:3]x port=022 text="a b" hash='x#1' list='["a", 1]' #note
            n[08:12:2] flag=True
            10.0.0.[a:c]:2222 ansible_user=me
            [2001:db8::1]:22 x=1.50
            [b]
            n1x:2200 own=b
            [b:vars]
            who = "b"  # note
            plain = b # no note
            level = 'b'
            [a:vars]
            who=a
            ansible_group_priority=10
            [outer:children]
            a  # both
            b
            [outer:vars]
            level=outer
            mapping={"k": (1, None)}
            [all:vars]
            level=all
            who=all
            """,
        "group_vars/all.yml": "level: file\n",
        "group_vars/all.yaml": "level: not read\n",
        "group_vars/outer/z.yml": "deep: z\nlist: [1]\n",
        "group_vars/outer/b/a.json": '{"deep": "a"}',
        "group_vars/outer/old.yml~": "deep: backup\n",
        "host_vars/n08.yaml": "flag: false\n",
    },
    "yaml": {
        "hosts": """\
            # the platform
            all:
              vars: &common {user: me, port: 22}
              children:
                east:
                  hosts:
                    n[1:2]: {port: 2222, <<: *common}
                    x:23:
                  vars: {zone: east}
                west:
                  hosts: n1
                  children: {east: }
                  vars: {zone: west, only: 1.5}
                  typo: {hosts: n9}
            """,
    },
    "key twice, tabs": {"hosts.yml": "a:\n  hosts:\n    n1:\n      x: 1\n      x: 2\t# later\n"},
    "colon in a comment": {"hosts": "n1 # note: first\n[a]\nn1 x=1\n"},
    "quoted group": {"hosts": '"gpu nodes":\n  hosts: {n1: {x: 1}}\n'},
    "long and empty ranges": {"hosts": "[a]\nn[1:6000]\nm[3:1]\nk x=1\n"},
    "directory": {
        "1-hosts": "[a]\nn1 x=1\n[b]\nn2:23 x=1\n",
        "2.yml": "a: {hosts: {n3: }, vars: {y: 2}}\nb: {hosts: {n2: {x: 3}}}\n",
        "README.md": "not an inventory\n",
        "below/3": "[b]\nn5 x=5\n",
        ".hidden": "n4\n",
        "group_vars/b.yml": "z: 4\n",
    },
}


@pytest.mark.parametrize("files", LIKE_ANSIBLE.values(), ids=LIKE_ANSIBLE)
def test_variables_are_those_of_ansible(files: dict[str, str], tmp_path: Path) -> None:
    path = write(tmp_path, files)
    path = path if path.name != "1-hosts" else tmp_path
    command = [Path(sys.executable).with_name("ansible-inventory"), "--list", "-i", path]
    environment = {**os.environ, "PYTHONWARNINGS": "ignore", "ANSIBLE_LOCAL_TEMP": str(tmp_path / "tmp")}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    theirs = json.loads(done.stdout)
    ours = read_inventory(path)
    for variables in ours.hosts.values():
        variables.pop("ansible_group_priority", None)
    assert json.loads(json.dumps({h: v for h, v in ours.hosts.items() if v})) == theirs["_meta"]["hostvars"]
    groups = {name: group["hosts"] for name, group in theirs.items() if "hosts" in group}
    assert {name: ours.groups[name][: len(hosts)] for name, hosts in groups.items()} == groups


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("hosts", "[masters]\na ansible_host\n", "hosts:2: `ansible_host` is not `name=value`"),
        ("hosts", "[masters]\na x='1\n", "hosts:2: "),
        ("hosts", "[masters]\na[1:b]\n", "hosts:2: `[1:b]` is not a range"),
        ("hosts", "[masters]\na[c:a]\n", "hosts:2: the range `[c:a]` is empty"),
        ("hosts", "[masters]\na ansible_password=one two\n", "hosts:2: a word is not `name=value`"),
        ("hosts", "[masters]\na[1:100000000]\n", "hosts:2: it has more than the limit of 10,000 hosts"),
        ("hosts", "[masters]\na[1:999][1:999][1:999]\n", "limit of 10,000 hosts"),
        ("hosts", "[a:children]\nb\n[b:children]\na\n", "the group `a` is inside itself"),
        pytest.param("hosts", "[masters]\n" + "a[1:9999]\n" * 200, "limit of 1,000,000 memberships", id="repeated"),
        pytest.param("hosts", "[masters]\na b=" + "c" * 100_000, "limit of 100,000 characters", id="long"),
        ("hosts", "[masters:wrong]\na\n", "hosts:1: `[masters:wrong]` is not a valid section"),
        ("hosts", "[masters]\na\n[k8s:children]\nmaster\n", "hosts:4: there is no group `master`"),
        ("hosts", "[workers]\na\n", "name the group of the masters `kube_control_plane`"),
        (
            "hosts",
            "[x_master]\na\n[x_node]\nb\n[y_master]\nc\n[y_node]\nd\n",
            "ansible-inventory -i hosts --limit 'x*'",
        ),
        ("hosts.yml", "all: {masters: {hosts: a}}\n", "Ansible ignores `masters` in the group `all`"),
        ("hosts", "", "has no group of masters"),
        ("hosts.yml", "all:\n  hosts: [\n", "hosts.yml:3:"),
        ("hosts.yml", "plugin: amazon.aws.aws_ec2\n", "ansible-inventory -i hosts.yml --list"),
        ("hosts.yml", "apiVersion: v1\nkind: Config\n", "hosts.yml is a `Config` of v1, not an inventory"),
        ("hosts.yml", "nodes: [{role: worker}]\n", "hosts.yml: a node in `nodes` has no address"),
        ("hosts.py", "#!/usr/bin/python3\n", "ansible-inventory -i hosts.py --list"),
        ("hosts", "$ANSIBLE_VAULT;1.1;AES256\n62\n", "ansible-vault decrypt"),
    ],
)
def test_an_inventory_that_cannot_be_read_writes_nothing(
    name: str, text: str, said: str, site: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (site / name).write_text(text)
    assert run(["init", "--from-ansible", name]) == 5
    assert said in capsys.readouterr().err
    assert [p.name for p in site.iterdir()] == [name]


def test_groups_with_shared_children_and_comments_in_another_encoding(tmp_path):
    text = "".join(f"[{group}{n}:children]\na{n + 1}\nb{n + 1}\n" for n in range(60) for group in "ab")
    (tmp_path / "hosts").write_bytes(f"# Büro\n{text}[a60]\nn1\n[b60]\n[a0:vars]\nx=1\n".encode("latin-1"))
    assert read_inventory(tmp_path / "hosts").hosts == {"n1": {"x": 1}}


@pytest.mark.parametrize("value", ["{{ 9 ** (9 ** 9) }}", "{{ 'a' * 10 ** 10 }}", "{{ a0 }}"])
def test_a_template_that_would_not_end_is_not_evaluated(value):
    doubling = {f"{name}{n}": f"{{{{ a{n + 1} }}}}{{{{ b{n + 1} }}}}" for n in range(30) for name in "ab"}
    with pytest.raises(ValueError, match="too"):
        evaluate(value, {**doubling, "a30": "", "b30": ""})


def test_variables_beside_playbooks_are_named(tmp_path: Path) -> None:
    path = write(tmp_path, {"inventories/prod/hosts": "a\n", "group_vars/all.yml": "ansible_port: 2222\n"})
    (note,) = read_inventory(path).notes
    assert note.mark.file == tmp_path / "group_vars" and f"--playbook-dir {tmp_path} " in note.hint


def test_an_inventory_is_never_replaced(site: Path, capsys: pytest.CaptureFixture[str]) -> None:
    text = "nodes: [{name: m1, address: 10.3.0.11, roles: [master], username: ops}]\n"
    (site / "cluster.yaml").write_text(text)
    assert run(["init", "--from-ansible", "cluster.yaml", "--force"]) == 64
    assert "write another file with --config FILE" in capsys.readouterr().err
    assert (site / "cluster.yaml").read_text() == text


def test_what_is_missing_is_reported_in_the_written_file(site: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (site / "hosts").write_text(
        "[kube_control_plane]\nm[1:3] ansible_host=m.example.com\n"
        "[all:vars]\nansible_user={{ lookup('env', 'USER') }}\n"
    )
    assert run(["init", "--from-ansible", "hosts"]) == 5
    said = capsys.readouterr().err
    assert "`ansible_user` is a template" in said and "cluster.yaml is written, but not complete" in said
    lines = (site / "cluster.yaml").read_text().splitlines()
    assert f"cluster.yaml:{next(n for n, line in enumerate(lines, 1) if '  user:' in line)}:" in said
    assert "`ssh.user` has no value (set one)" in said
    assert run(["validate"]) == 5
