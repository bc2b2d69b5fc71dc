"""Repositories that apt on the hosts refuses are reported before anything is changed."""

from __future__ import annotations

import hashlib
import http.server
import os
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from mlops_infra.app.site import signing_keys
from mlops_infra.app.site.signing_keys import fetch_document, signing_key
from mlops_infra.core import (
    Command,
    CommandFact,
    Facts,
    Package,
    PackageFact,
    Phase,
    Plan,
    PlannedStep,
    PutFile,
    Sha256,
    Stat,
    StatFact,
    Step,
    StepId,
    System,
    SystemFact,
)
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.planner import plan_steps
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.data import releases
from mlops_infra.phases.context import AptKey, PhaseContext
from mlops_infra.phases.host.distribution import (
    DistributionRepository,
    docker_repository,
    kubernetes_key,
    kubernetes_repository,
)
from mlops_infra.phases.host.openpgp import public_keys
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.repositories import APT_POLICY, repository_findings
from mlops_infra.phases.programs import install_phases
from mlops_infra.resources import LocalIndex
from openpgp_writer import Signer

SIGNER = Signer()
NOW = datetime(2026, 12, 17, tzinfo=UTC)
PAST = datetime(2024, 11, 2, tzinfo=UTC)
DEBIAN_13 = SystemFact("debian", "13", "trixie", "x86_64", "6", "h", "id", 2, 1, 0.0, 2, (), "none")
RELEASE = "Suite: stable\nSHA256:\n"


@pytest.fixture(scope="module")
def mirror() -> Iterator[str]:
    """A server with the same repository three times: /v3 and /v4 for the version of the signature, /none without."""
    documents = {f"/v{n}/InRelease": SIGNER.clearsign(RELEASE, n) for n in (3, 4)}

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            content = documents.get(self.path)
            self.send_response(404 if content is None else 200)
            self.end_headers()
            self.wfile.write(content or b"")

        def log_message(self, *_: Any) -> None:
            return

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    yield f"http://127.0.0.1:{server.server_port}"
    server.shutdown()
    server.server_close()


def findings(
    cluster: Cluster,
    repository: DistributionRepository,
    release: str = "debian 13",
    *,
    policy: bool = False,
    prepared: bool = False,
) -> list[PreflightFinding]:
    """Of a plan that adds this repository to a host; a prepared one has the entry already, with another key."""
    name, version = release.split()
    system = replace(DEBIAN_13, os_id=name, os_version=version)
    answers: dict[Any, Any] = {p: CommandFact(0, "") for p in repository.probes() if isinstance(p, Command)}
    if policy:
        answers[APT_POLICY] = StatFact("file", 0o644, "root", "root", 1)
    facts = Facts({System(): system, **answers})
    change = repository.diff(facts)
    assert change is not None
    if prepared:
        (entry,) = [a for a in change.actions if isinstance(a, PutFile) and a.path.endswith(".sources")]
        there = {Stat(entry.path): StatFact("file", 0o644, "root", "root", 1)}
        facts = facts.merged({**there, Sha256(entry.path): hashlib.sha256(entry.content).hexdigest()})
        change = repository.diff(facts)
        assert change is not None
        assert [type(action) for action in change.actions] == [PutFile], "only the key is written"
    step = StepId("hosts", "worker-1")
    plan = Plan("site", (PlannedStep(step, (change,)),))
    phases = (Phase("hosts", "", (Step(*step, (repository,)),)),)
    return [*repository_findings(cluster, phases, plan, {"worker-1": facts}, fetch=fetch_document, now=NOW)]


@pytest.fixture
def mirrored(make: Callable[..., Cluster]) -> Cluster:
    return make(mirrors={"apt": [{"url": "http://192.0.2.1", "key_file": "key.asc"}]})


def test_a_version_3_signature_is_refused_where_apt_refuses_it(mirror: str, mirrored: Cluster) -> None:
    repository = DistributionRepository("mlops-infra", f"{mirror}/v3", SIGNER.public_key())
    (found,) = findings(mirrored, repository)
    assert (found.host, found.severity) == ("worker-1", "refuse")
    assert "signed with OpenPGP version 3" in found.brief
    assert "mlops-infra mirror build" in found.remedy
    for accepts in ("debian 12", "ubuntu 22.04", "ubuntu 24.04"):
        assert findings(mirrored, repository, accepts) == []


def test_an_administrators_own_policy_of_apt_makes_it_a_warning(mirror: str, mirrored: Cluster) -> None:
    repository = DistributionRepository("mlops-infra", f"{mirror}/v3", SIGNER.public_key())
    (found,) = findings(mirrored, repository, policy=True)
    assert found.severity == "warn"


@pytest.mark.parametrize("path", ["v4", "none"])
def test_nothing_is_claimed_about_a_good_signature_or_one_that_cannot_be_fetched(
    mirror: str, mirrored: Cluster, path: str
) -> None:
    assert findings(mirrored, DistributionRepository("mlops-infra", f"{mirror}/{path}", SIGNER.public_key())) == []


@pytest.mark.parametrize("release", ["debian 12", "debian 13", "ubuntu 24.04"])
def test_an_expired_key_is_another_error_on_every_distribution(mirror: str, mirrored: Cluster, release: str) -> None:
    (found,) = findings(
        mirrored, DistributionRepository("mlops-infra", f"{mirror}/v4", SIGNER.public_key(PAST)), release
    )
    assert found.severity == "refuse"
    assert "signing key expired on 2024-11-02" in found.brief
    assert "replace `key_file`" in found.remedy


def test_findings_about_public_repositories_have_their_own_remedies(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []

    def fetch(url: str) -> bytes:
        asked.append(url)
        return SIGNER.clearsign(RELEASE, 3)

    monkeypatch.setitem(findings.__globals__, "fetch_document", fetch)
    (signature,) = findings(cluster, kubernetes_repository("1.31", SIGNER.public_key()))
    expired, _ = findings(cluster, kubernetes_repository("1.31", SIGNER.public_key(PAST)))
    (docker,) = findings(cluster, docker_repository(SIGNER.public_key()))
    assert "a minor after 1.31" in signature.remedy
    assert "minor" not in expired.remedy, "their copies were tried"
    assert expired.remedy.startswith("set `host.accept_expired_keys: [kubernetes]`")
    local = LocalIndex(b"index", b"release", SIGNER.public_key())
    assert findings(cluster, replace(kubernetes_repository("1.31", SIGNER.public_key(PAST)), index=local)) == []
    for found in (signature, expired, docker):
        assert "mlops-infra mirror build --from upstream" in found.remedy
    assert set(asked) == {
        "https://pkgs.k8s.io/core:/stable:/v1.31/deb/InRelease",
        "https://download.docker.com/linux/debian/dists/trixie/InRelease",
    }


@pytest.mark.parametrize("path", ["v3", "v4"])
def test_a_host_that_only_gets_another_copy_of_the_key_is_not_refused(
    mirror: str, mirrored: Cluster, path: str
) -> None:
    """Its packages are installed: it reads no package lists, which apt would refuse."""
    repository = DistributionRepository("mlops-infra", f"{mirror}/{path}", SIGNER.public_key(PAST))
    assert findings(mirrored, repository, prepared=True) == []


@pytest.mark.parametrize(
    ("version", "expires", "words"),
    [
        (4, PAST, ["signing key expired"]),
        (3, None, ["OpenPGP version 3"]),
        (3, PAST, ["signing key expired", "OpenPGP version 3"]),
        (4, None, []),
    ],
)
def test_the_phases_of_an_installation_need_the_repository_on_every_bare_host(
    mirror: str,
    make: Callable[..., Cluster],
    context: PhaseContext,
    version: int,
    expires: datetime | None,
    words: list[str],
) -> None:
    cluster = make(mirrors={"apt": [{"url": f"{mirror}/v{version}", "key_file": "key.asc"}]})
    phases = install_phases(cluster, replace(context, apt_key=lambda _: SIGNER.public_key(expires)))
    facts = {host.name: Facts({System(): DEBIAN_13}) for host in cluster.all_hosts}
    plan = plan_steps(phases, Observation(facts), cluster="site")
    found = [*repository_findings(cluster, phases, plan, facts, fetch=fetch_document, now=NOW)]
    assert len(found) == len(words) * len(cluster.all_hosts)
    for word in words:
        assert [f.host for f in found if word in f.brief] == [host.name for host in cluster.all_hosts]


@pytest.mark.parametrize(
    ("release", "given", "hosts"),
    [
        (("ubuntu", "26.04", "resolute"), {}, ["master-1", "worker-1"]),
        (("ubuntu", "26.04", "resolute"), {"versions": {"containerd": "2.3.6"}}, []),
        (("ubuntu", "26.04", "resolute"), {"versions": {"kubernetes": "1.36.8"}}, []),
        (("ubuntu", "26.04", "resolute"), {"mirrors": {"apt": [{"url": "http://x", "key_file": "key.asc"}]}}, []),
        (("ubuntu", "24.04", "noble"), {}, []),
    ],
)
def test_a_containerd_that_docker_does_not_publish_for_the_release_is_refused(
    make: Callable[..., Cluster],
    context: PhaseContext,
    release: tuple[str, str, str],
    given: dict[str, Any],
    hosts: list[str],
) -> None:
    """apt would fail in the middle of the run."""
    cluster = make(**given)
    os_id, version, codename = release
    phases = install_phases(cluster, replace(context, apt_key=lambda _: SIGNER.public_key()))
    system = replace(DEBIAN_13, os_id=os_id, os_version=version, codename=codename)

    def found(answers: dict[Any, Any]) -> list[PreflightFinding]:
        facts = {name: Facts({System(): system, **answers}) for name in ("lb-1", "master-1", "worker-1")}
        plan = plan_steps(phases, Observation(facts), cluster="site")
        return [*repository_findings(cluster, phases, plan, facts, fetch=lambda _: None, now=NOW)]

    refused = found({})
    assert [(f.host, f.severity) for f in refused] == [(host, "refuse") for host in hosts]
    for one in refused:
        assert one.brief == "Docker's repository for Ubuntu 26.04 has no containerd 1.7.27"
        assert 'set `versions.containerd: "2.3.6"`' in one.remedy
    there = {Package("containerd.io"): PackageFact("1.7.27-1~ubuntu.24.04~noble", held=False)}
    assert found(there) == [], "it stays where it is installed"


@pytest.fixture
def published(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, bytes]:
    """What the URLs of public keys return; an empty cache on this machine."""
    documents: dict[str, bytes] = {}

    def download(url: str, _: float) -> bytes:
        if url not in documents:
            raise InfraError(f"Could not fetch {url}")
        return documents[url]

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(signing_keys, "_download", download)
    return documents


KEY = AptKey("https://one.example/key", SIGNER.fingerprint, renewed_at=("https://two.example/key",))
FUTURE, LATER = datetime(2096, 1, 1, tzinfo=UTC), datetime(2097, 1, 1, tzinfo=UTC)


def expiry(tmp_path: Path) -> datetime | None:
    (found,) = public_keys(signing_key(KEY, tmp_path))
    return found.expires


def test_a_key_is_fetched_again_and_the_copy_that_is_valid_longest_is_used(
    published: dict[str, bytes], tmp_path: Path
) -> None:
    published[KEY.source] = SIGNER.public_key(FUTURE)
    assert expiry(tmp_path) == FUTURE
    published[KEY.source] = SIGNER.public_key(LATER)
    assert expiry(tmp_path) == FUTURE, "the copy of today is not fetched again"
    (stored,) = (tmp_path / "mlops-infra/keys").iterdir()
    for copy, expected in ((LATER, LATER), (FUTURE, LATER), (None, None)):
        os.utime(stored, (0, 0))
        published[KEY.source] = SIGNER.public_key(copy)
        assert expiry(tmp_path) == expected
    os.utime(stored, (0, 0))
    published[KEY.source] = b"<html>sign in to this network</html>"
    assert expiry(tmp_path) is None, "a page of a proxy does not replace the stored copy"


def test_of_equally_valid_copies_the_published_one_is_used(published: dict[str, bytes], tmp_path: Path) -> None:
    """Or two workstations would replace each other's copy on the hosts in every run."""
    published[KEY.source] = SIGNER.public_key(FUTURE)
    first = signing_key(KEY, tmp_path)
    (stored,) = (tmp_path / "mlops-infra/keys").iterdir()
    os.utime(stored, (0, 0))
    published[KEY.source] = SIGNER.public_key(FUTURE, signed_at=datetime(2025, 6, 1, tzinfo=UTC))
    assert signing_key(KEY, tmp_path) != first


def test_an_expired_copy_is_fetched_again_at_once_and_also_where_the_renewed_one_is(
    published: dict[str, bytes], tmp_path: Path
) -> None:
    published[KEY.source] = SIGNER.public_key(PAST)
    assert expiry(tmp_path) == PAST, "it is returned: hosts that need no packages go on"
    published[KEY.renewed_at[0]] = SIGNER.public_key(FUTURE)
    assert expiry(tmp_path) == FUTURE


NEWEST = int([*releases().kubernetes][-1].split(".")[1])


@pytest.mark.parametrize(
    ("own", "renewed"),
    [
        (NEWEST - 1, f"stable:/v1.{NEWEST}"),
        (NEWEST - 1, f"stable:/v1.{NEWEST + 1}"),
        (NEWEST - 1, f"stable:/v1.{NEWEST + 2}"),
        (NEWEST - 1, f"prerelease:/v1.{NEWEST + 1}"),
        (NEWEST, f"stable:/v1.{NEWEST - 2}"),
        (NEWEST + 3, f"stable:/v1.{NEWEST + 4}"),
    ],
)
def test_the_key_of_kubernetes_is_found_in_whichever_repository_has_renewed_it(
    published: dict[str, bytes], tmp_path: Path, own: int, renewed: str
) -> None:
    key = replace(kubernetes_key(f"1.{own}"), fingerprint=SIGNER.fingerprint)
    assert key.source == f"https://pkgs.k8s.io/core:/stable:/v1.{own}/deb/Release.key"
    published |= dict.fromkeys((key.source, *key.renewed_at), SIGNER.public_key(PAST))
    published[f"https://pkgs.k8s.io/core:/{renewed}/deb/Release.key"] = SIGNER.public_key(FUTURE)
    assert public_keys(signing_key(key, tmp_path))[0].expires == FUTURE


def test_places_without_the_pinned_key_do_not_hide_its_renewal(published: dict[str, bytes], tmp_path: Path) -> None:
    key = replace(KEY, renewed_at=tuple(f"https://{name}.example/key" for name in ("gone", "page", "other", "good")))
    published[key.source] = SIGNER.public_key(PAST)
    published["https://page.example/key"] = b"<html>no such repository</html>"
    published["https://other.example/key"] = Signer().public_key(LATER)
    assert public_keys(signing_key(key, tmp_path))[0].expires == PAST
    published["https://good.example/key"] = SIGNER.public_key(FUTURE)
    assert public_keys(signing_key(key, tmp_path))[0].expires == FUTURE


def test_without_any_copy_the_reason_is_reported(published: dict[str, bytes], tmp_path: Path) -> None:
    with pytest.raises(InfraError, match="Could not fetch https://one"):
        signing_key(KEY, tmp_path)
