"""Values as people write them: read as meant, or with a warning that names the doubt."""

import random
import shutil
import subprocess
from pathlib import Path

import pytest

from mlops_infra.model import limits
from mlops_infra.model.checks.calendar import from_cron, is_calendar
from mlops_infra.model.load import load_cluster, load_text
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.sections.pool_ranges import completed
from mlops_infra.model.sections.units import seconds_of, size_of
from reference_platform import pinned_text

BASE = """\
name: x
ssh:
  user: u
hosts:
  lb: [{name: lb, address: 10.0.0.1}]
  masters: [{name: m, address: 10.0.0.2}]
"""


def load(more, base=BASE, **options):
    return load_text(f"{base}{more}\n", Path("cluster.yaml"), **options)


def refusal(more, base=BASE, **options):
    with pytest.raises(ConfigProblems) as refused:
        load(more, base, **options)
    return refused.value


def new_warnings(more):
    usual = {one.message for one in load("").warnings}
    return " ".join(str(one) for one in load(more).warnings if one.message not in usual)


@pytest.mark.parametrize(
    ("more", "said"),
    [
        ("lb: {timeouts: {client: 60}}", "is 60 milliseconds: it has no unit (write 60s or 60ms)"),
        ('lb: {timeouts: {tunnel: "3600"}}', "is 3600 milliseconds"),
        ("lb: {timeouts: {server: 1800}}", "is 1800 milliseconds"),
        ("kubelet: {extra_args: {eviction-hard: memory.available<1Gi}}", "no pod is evicted for nodefs.available"),
        ("monitoring: {receivers: [{name: a, severities: [page], webhook: {url: 'http://a'}}]}", "gets critical"),
        ("lb: {max_connections: 8.000}", "is 8: the point is a decimal point (write 8000)"),
        ("kubelet: {config: {maxPods: 0110}}", "is 110, not an octal number"),
        ("monitoring: {prometheus: {retention: 6m}}", "is 6 minutes, not months (for months write 180d)"),
        ("backup: {schedule: {delay: 15}}", "is 15 seconds"),
        ("backup: {keep_days: 30}", "backup.remove_by_age"),
        ("kubeadm: {api_server_args: {v: 02}}", "is the text 02"),
        ("kubelet: {config: {evictionHard: {memory.available: 500Mi}}}", 'add `nodefs.available: "10%"`'),
        ("kubelet: {config: {kubeReserved: {memory: 500m}}}", "did you mean 500Mi?"),
        ("kubelet: {config: {maxPods: 500}}", "addresses for 253 pods"),
        ("kubelet: {config: {cgroupDriver: cgroupfs}}", "containerd uses `systemd`"),
        ("kubeadm: {api_server_args: {audit-log-path: /var/log/audit.log}}", "the log is lost with the pod"),
        ('mirrors: {files: "http://mirror/files?token=1"}', "has a query"),
        ("host: {sysctls: {nett.core.somaxconn: 1}}", "did you mean `net`?"),
        ("monitoring: {receivers: [{name: a, webhook: {url: 'https://discord.com/api/webhooks/1/a'}}]}", "`discord`"),
    ],
)
def test_a_doubtful_value_gets_a_warning(more, said):
    assert said in new_warnings(more)


def test_it_keeps_its_meaning():
    lb = load("lb: {timeouts: {client: 60}, max_connections: 8.000}").cluster.lb
    assert (lb.timeouts.client, lb.max_connections) == ("60", 8)
    assert not new_warnings("lb: {timeouts: {client: 50000, connect: 5s}}\nbackup: {keep_days: 9, remove_by_age: no}")


@pytest.mark.parametrize(
    ("more", "said"),
    [
        ('backup: {schedule: {enabled: true, calendar: "0 2 * * *"}}', "cron: write `*-*-* 02:00:00`"),
        ("backup: {schedule: {enabled: true, calendar: '*-*-* 25:00'}}", "systemd cannot read"),
        ("containerd: {max_open_files: -1}", "could open only 0 files"),
        ("lb: {timeouts: {tunnel: 30d}}", "its longest timeout is 24 days"),
        ("host: {sysctls: {vm.max_map_count: 262.144}}", "takes whole numbers"),
        ("host: {sysctls: {net.ipv4.tcp_syncookies: true}}", "1 or 0"),
        ("host: {sysctls: {vm.swappiness: 300}}", "0 to 200"),
        ("host: {sysctls: {net.ipv4.ip_forward: 0}}", "pods cannot reach"),
        ("kubelet: {config: {enforceNodeAllocatable: [pods, system-reserved]}}", "no `systemReservedCgroup`"),
        ("kubelet: {config: {imageGCHighThresholdPercent: 70}}", "(80) is less than"),
        ("kubelet: {config: {evictionSoft: {memory.available: 1Gi}}}", "without a grace period"),
        ("kubelet: {config: {evictionHard: {memory.availble: 1Gi}}}", "did you mean `memory.available`?"),
        ("kubelet: {config: {systemReserved: {memory: 1GB}}}", "`1GB` is not a quantity"),
        ("kubelet: {config: {cpuManagerPolicy: static}}", "no reserved CPU"),
        ("kubelet: {extra_args: {cpu-manager-policy: static}}", "no reserved CPU"),
        ("kubelet: {config: {cpuManagerPolicy: static}, extra_args: {kube-reserved: memory=1Gi}}", "no reserved CPU"),
        ("kubelet: {config: {cpuManagerPolicy: static, kubeReserved: {cpu: '0'}}}", "no reserved CPU"),
        ("kubelet: {config: {containerLogMaxFiles: 1}}", "at least 2"),
        ('monitoring: {grafana: {password: ""}}', "`monitoring.grafana.password` is empty"),
        ("monitoring: {scrape: [{name: etcd, targets: ['a:1']}]}", "the platform has a job `etcd`"),
        ("kubeadm: {api_server_args: {no-such-flag: a}}", "has no flag"),
        ("versions: {kubernetes: 1.31.99}", "does not exist"),
        ("mirrors: {files: 'http://ops:word@mirror/files'}", "mirrors.credentials"),
        ("monitoring: {receivers: [{name: a, severities: [critcal], webhook: {url: 'http://a'}}]}", "`critical`?"),
        ("host: {time_servers: ['fe80::1%eth0']}", "has a zone"),
        ("host: {chrony_options: '-f \"/etc/my chrony\"'}", "command-line options"),
        ("network: {interface: 'eth0@1', service_cidr: 10.96.0.0/29}", "is too small"),
    ],
)
def test_a_later_check_stops_only_the_strict_reading(more, said):
    if "static" in more:
        # The default reservations have CPU.
        more = pinned_text(f"{more}\n")
    assert said in refusal(more).details
    assert said in " ".join(map(str, load(more, strict=False).harmful))


@pytest.mark.parametrize(
    "more", ["lb: {api_port: 80}", "network: {interface: 'a b'}", "mirrors: {files: 'ftp://a'}", "nmae: x"]
)
def test_what_was_never_valid_stops_every_command(more):
    assert refusal(more, strict=False).problems


def test_a_tolerated_value_is_used_as_it_is():
    assert load("", BASE.replace("user: u", "user: host$"), strict=False).cluster.ssh.user == "host$"


@pytest.mark.parametrize(
    "base",
    [
        BASE.replace("user: u", "user: u\t"),
        BASE.replace("user: u", "user:\tu\t# who"),
        BASE.replace("hosts:", "\t\n\t# the hosts\nhosts:"),
        BASE.replace("[{name: m, address: 10.0.0.2}]", "\n    -\t{name: m,\taddress: 10.0.0.2}"),
        "\ufeff" + BASE.replace("\n", "\r\n"),
        "x-login: &login {user: u}\n" + BASE.replace("ssh:\n  user: u", "ssh: {<<: *login, x-note: [1]}"),
    ],
)
def test_valid_yaml_is_accepted(base):
    assert load("", base).cluster == load("").cluster


def test_an_extension_key_among_free_keys_is_an_ordinary_one():
    assert load("containerd: {config: {x-a: 1}}").cluster.containerd.config == {"x-a": 1}


@pytest.mark.parametrize(
    ("text", "size"), [("10G", 10**10), ("1.5Gi", 3 << 29), ("500M", 5 * 10**8), ("2e9", 2 * 10**9)]
)
def test_sizes_of_kubernetes(text, size):
    assert size_of(load(f"monitoring: {{prometheus: {{volume: {text}}}}}").cluster.monitoring.prometheus.volume) == size


@pytest.mark.parametrize(
    ("text", "said"), [("10GB", "write 10G"), ("10", "means bytes"), ("1e99", "can count"), ("500m", "thousandths")]
)
def test_a_size_that_cannot_be_meant(text, said):
    assert said in refusal(f"logging: {{volume: {text}}}").details


def test_compound_times_are_written_for_the_program_that_reads_them():
    cluster = load(
        "lb: {timeouts: {client: 1m30s, connect: 1.5s}}\nbackup: {schedule: {delay: 1h 30min}}\n"
        "logging: {retention: 1w3d}\nmonitoring: {prometheus: {retention: 1d12h}}\ntimeouts: {drain: 1h30m}"
    ).cluster
    assert (cluster.lb.timeouts.client, cluster.lb.timeouts.connect) == ("90s", "1500ms")
    assert (cluster.backup.schedule.delay, cluster.logging.retention) == ("90min", "10d")
    assert (cluster.monitoring.prometheus.retention, seconds_of(cluster.timeouts.drain)) == ("36h", 5400)


@pytest.mark.parametrize(
    "text", ["10.0.0.100-110", ".100-.110", ".100-110", "10.0.0.100 - 10.0.0.110", "10.0.0.7", ".70"]
)
def test_a_range_is_the_same_in_the_file_and_on_the_command_line(text):
    metallb = load(f"network: {{node_cidr: 10.0.0.0/24}}\nmetallb: {{pools: {{a: [{text}]}}}}").cluster.metallb
    assert metallb.pools["a"].addresses[0].replace(" ", "") == str(*completed([text], "10.0.0.0/24"))


@pytest.mark.parametrize(
    ("base", "said"),
    [
        (BASE.replace("name: x", "name:\u00a0x"), "U+00A0"),
        (BASE.replace("name: x", "name:\u00a0x\n\n# The login."), "U+00A0"),
        (BASE.replace("user: u", "user:u"), "a key needs a space after its colon: `user: `"),
        (BASE.replace("{name: m, ", "{name:m, "), "a key needs a space after its colon: `name: `"),
    ],
)
def test_a_missing_space_is_named(base, said):
    assert said in refusal("", base).details


@pytest.mark.parametrize(
    "written",
    [
        "sudo_password: !hunter2", "sudo_password: *hunter2", "sudo_password: @hunter2", "sudo_password: %hunter2",
        "sudo_password: hunter2: b", 'sudo_password: "hunter2', 'sudo_password: "hunter2\\q"',
        "sudo_password: [hunter2]",
        "sudo_password: {hunter2}", "sudo_pasword: hunter2", "sudo_password:hunter2", "sudo_password hunter2",
        "sudo_password: &hunter2", "sudo_password:\n    `hunter2", "sudo_password: {valeu: hunter2}",
        "sudo_password: a\n  sudo_password: hunter2", "bastion: {address: a b, password:hunter2}",
        "sudo_password: >hunter2", "sudo_password: {env: hunter2!}", "password: hunter2",
    ],
)  # fmt: skip
def test_no_error_prints_a_password(written):
    try:
        found = load("", BASE.replace("user: u", f"user: u\n  {written}")).warnings
    except ConfigProblems as error:
        found = (*error.problems, *error.warnings)
    assert "hunter2" not in "".join(f"{one}{one.excerpt()}{one.as_object()}" for one in found)


@pytest.mark.parametrize(
    "more",
    [
        "receivers: [{name: a, pagerduty: hunter2}]",
        "receivers: [{name: a, slack: 'https://hooks.example/hunter2'}]",
        "receivers: [{name: a, opsgenie: {key: hunter2}}]",
        "receivers: [{name: a, msteams: {webhook: 'https://a/hunter2'}}]",
        "scrape: [{name: a, targets: ['u:hunter2@nas:9100']}]",
        "grafana:\n    password hunter2",
        "grafana:\n    password:\n      # a\n      value: @hunter2",
    ],
)
def test_nor_a_secret_in_the_wrong_place(more):
    refused = refusal(f"monitoring:\n  {more}")
    assert "hunter2" not in refused.details + str([one.as_object() for one in refused.problems])


FREE = "containerd:\n  config:\n    a: "


@pytest.mark.parametrize(
    ("more", "said"),
    [
        (FREE + "[" * 400 + "]" * 400, "limit of 100 levels"),
        (FREE + "[" * 50_000 + "]" * 50_000, "limit of 100 levels"),
        ("x-0: &a0 []\n" + "".join(f"x-{n + 1}: &a{n + 1} [*a{n}]\n" for n in range(150)), "limit of 100 levels"),
        (FREE + "[" + "a," * 110_000 + "]", "limit of 100,000 values"),
        (f"x-a: &a {'x' * 100_000}\nx-b: [{'*a,' * 5000}]", "with its aliases expanded"),
        (FREE + "x" * 2**20, "limit of 1 MiB"),
        ("metallb: {pool: [" + "".join(f"11.0.{n}.0/28," for n in range(257)) + "]}", "the limit is 256"),
        ("  workers: [" + "a," * 999 + "]", "there are 1,001 hosts"),
    ],
    ids=lambda text: text[:30],
)
def test_a_file_beyond_a_limit_is_refused(tmp_path, more, said):
    (tmp_path / "cluster.yaml").write_text(BASE + more)
    with pytest.raises(ConfigProblems) as refused:
        load_cluster(tmp_path / "cluster.yaml")
    assert said in refused.value.details and len(refused.value.details) < 1000


def test_the_reference_has_every_limit(root):
    page = (root / "docs/reference/files.md").read_text().partition("## Limits")[2]
    for name, value in vars(limits).items():
        if name.isupper() and name != "MIB":
            assert (f"{value // limits.MIB} MiB" if name.endswith("BYTES") else f"{value:,}") in page, name


@pytest.mark.tools
def test_calendars_are_judged_as_systemd_does():
    assert shutil.which("systemd-analyze"), "this test needs it: apt-get install systemd"
    chance = random.Random(3)
    days = ["", "", "Mon", "mon..fri", "Sat,Sun", "Mon-Wed", "Mo", "Sat..Mon", "daily", "weekly", "every day"]
    dates = ["", "", "*-*-*", "*-*-01", "*-1,7-1", "2030-02-03", "*-*~1", "*-13-1", "*-*-32", "1/2-1", "*-*-1..7", "1"]
    times = ["", "2:00", "02:00:00", "*:0/15", "0/6:00", "24:00", "2", "2:60", "*/6:00", "8..18:00", "2:00:00.5", "2am"]
    zones = ["", "", "", "UTC", "berlin", "PM", "Europe/Berln"]
    texts = {" ".join(" ".join(map(chance.choice, (days, dates, times, zones))).split()) for _ in range(250)}
    texts |= {*days, *dates, *times, *map(from_cron, ("0 2 * * *", "30 */6 * * 0", "5 * * * *"))}
    for text in texts - {""}:
        done = subprocess.run(["systemd-analyze", "calendar", text], capture_output=True, check=False)
        assert is_calendar(text) == (done.returncode == 0), text
