"""Publishes a mirror's contents under the names of the public sites, and runs programs that see only these."""

import json
import os
import platform
import secrets
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from mlops_infra.addons.gpu.host import SOURCE
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.model.releases.addons import pinned_digests
from mlops_infra.phases.host.distribution import DOCKER_FINGERPRINT, KUBERNETES_FINGERPRINT, SUPPORTED
from public_sites.archives import write_archives
from public_sites.authority import Authority
from public_sites.files import write_files
from public_sites.images import write_images
from public_sites.server import HOSTS
from public_sites.signers import Signer

LOOPBACK = "127.0.0.1"
_PINNED_KEYS = {"kubernetes": KUBERNETES_FINGERPRINT, "docker": DOCKER_FINGERPRINT, "nvidia": SOURCE.key.fingerprint}
_KEYRINGS = Path("/usr/share/keyrings")
_MOUNT = 'while [ "$1" != -- ]; do mount --bind "$1" "$2" || exit; shift 2; done; shift; exec "$@"'
_OF_THIS_MACHINE = ("PIP_", "UV_", "SSL_", "MLOPS_INFRA_DEBIAN_ARCHIVE")


@contextmanager
def lone_namespace():
    """Yields the name of a network namespace that has only its loopback interface, for tests without a lab."""
    name = f"sites-{secrets.token_hex(4)}"
    subprocess.run(["ip", "netns", "add", name], check=True)
    try:
        subprocess.run(["ip", "-n", name, "link", "set", "lo", "up"], check=True)
        yield name
    finally:
        subprocess.run(["ip", "netns", "delete", name], check=True)


@dataclass(frozen=True)
class PublicSites:
    """The stand-in. Its keys and CAs stay in `home`, so it can be published and started again for the same hosts."""

    home: Path
    mirror: Path
    namespace: str
    address: str = LOOPBACK
    """Where it listens, in the namespace."""
    has_expired_key: bool = False
    """The key of pkgs.k8s.io has expired."""
    is_intercepted: bool = False
    """The certificates come from `company_ca`, as behind a proxy that inspects TLS."""
    token_seconds: float = 60
    token_uses: int | None = None
    """The number of requests after which a registry's token has expired, however young it is."""
    more_names: Mapping[str, str] = field(default_factory=dict)
    """The addresses of further names or patterns."""
    inner_name_servers: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """By their own address, name servers that know only the given names, as inside a company."""

    @property
    def public_ca(self):
        return Authority(self.home / "public-ca")

    @property
    def company_ca(self):
        return Authority(self.home / "company-ca")

    @property
    def ca(self):
        """The CA that a client has to trust."""
        return self.company_ca if self.is_intercepted else self.public_ca

    @property
    def pins(self):
        """The stand-in's fingerprints and digests, by those that the product has pinned."""
        return json.loads((self.home / "pins.json").read_text())

    def signer(self, site):
        """Returns the key of kubernetes, docker, nvidia or debian."""
        if site == "kubernetes" and self.has_expired_key:
            return Signer(self.home / "keys/kubernetes-expired", is_expired=True)
        return Signer(self.home / "keys" / site)

    def publish(self, substitutes: Mapping[str, str] | None = None, more_debs: Mapping[str, Sequence] | None = None):
        """Writes the sites from the mirror's present contents.

        `substitutes` names a stored image for each reference that the mirror lacks. `more_debs` are by codename.
        """
        layout = MirrorLayout(self.mirror)
        self.public_ca.ensure("Stand-in for the public CAs")
        self.company_ca.ensure("Stand-in for a company's CA", is_strict=False)
        signers = {site: self.signer(site) for site in (*_PINNED_KEYS, "debian")}
        for site, signer in signers.items():
            signer.ensure(has_subkey=site == "docker")
        for folder in ("www", "images"):
            shutil.rmtree(self.home / folder, ignore_errors=True)
        debs = {}
        for codename in (name for system, _, name in SUPPORTED if system == "debian"):
            found = (*(more_debs or {}).get(codename, ()), *sorted(self.mirror.glob(f"apt/{codename}/*.deb")))
            if found:
                debs[codename] = {deb.name: deb for deb in found}.values()
        write_archives(self.home / "www", debs, signers)
        digests = write_images(self.home / "images", layout.registry, substitutes or {}, self.public_ca.certificate)
        pins = write_files(self.home / "www", layout.files)
        pins |= {pinned: digests[image] for image, pinned in pinned_digests().items() if image in digests}
        pins |= {pinned: signers[site].fingerprint for site, pinned in _PINNED_KEYS.items()}
        (self.home / "pins.json").write_text(json.dumps(pins, indent=1))
        self._write_client_settings()

    @contextmanager
    def serving(self):
        """Serves what `publish` has written, during the block."""
        certificate, key = self.ca.issue(HOSTS)
        names = dict.fromkeys(HOSTS, self.address) | dict(self.more_names)
        settings = {
            "address": self.address,
            "certificate": str(certificate),
            "key": str(key),
            "python": str(MirrorLayout(self.mirror).python),
            "token_seconds": self.token_seconds,
            "token_uses": self.token_uses,
            "name_servers": {self.address: names, **self.inner_name_servers},
        }
        (self.home / "server.json").write_text(json.dumps(settings, indent=1))
        (self.home / "ready").unlink(missing_ok=True)
        (self.home / "requests.jsonl").touch()
        program = ["env", f"PYTHONPATH={os.pathsep.join(sys.path)}", sys.executable, "-m", "public_sites.server"]
        with self.daemon("server", [*program, self.home], (self.home / "ready").exists):
            yield self

    @contextmanager
    def daemon(self, name, words, is_ready):
        """Runs a server in the namespace during the block, with its output in NAME.log. It never outlives the test."""
        log = self.home / f"{name}.log"
        command = ["setpriv", "--pdeathsig=KILL", *self.command(*words)]
        with log.open("a") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
            try:
                deadline = time.monotonic() + 180
                while not is_ready():
                    assert process.poll() is None and time.monotonic() < deadline, log.read_text()[-3000:]
                    time.sleep(0.1)
                yield
            finally:
                process.kill()

    def requests(self, **fields):
        """Returns the logged requests that have these values, such as `host="ghcr.io"` or `status=429`."""
        lines = (self.home / "requests.jsonl").read_text().splitlines()
        return [request for request in map(json.loads, lines) if fields.items() <= request.items()]

    def command(self, *words):
        """Returns the command line of a program for which the stand-in is the internet. Run it with `environment`.

        It gets the stand-in's name server, Debian's stock sources, and the key of that archive. These mounts are its
        own, so the machine's files do not change.
        """
        mounts = [self.home / "resolv.conf", "/etc/resolv.conf", self.home / "apt", "/etc/apt"]
        mounts += [self.home / "keyrings", _KEYRINGS]
        inside = ["nsenter", self._network, "unshare", "--mount", "--propagation=slave"]
        return [*inside, "sh", "-c", _MOUNT, "sh", *map(str, (*mounts, "--", *words))]

    def environment(self, base=os.environ):
        """Returns these variables with the stand-in's CA, and without this machine's proxies and package indices."""
        own = {name for name in base if name.startswith(_OF_THIS_MACHINE) or name.lower().endswith("_proxy")}
        trust = dict.fromkeys(("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"), str(self.ca.certificate))
        return {name: base[name] for name in base.keys() - own} | trust | {"PIP_CONFIG_FILE": os.devnull}

    def run(self, *words, **options):
        """Runs a program for which the stand-in is the internet, and returns it with its output as text."""
        options.setdefault("env", self.environment())
        return subprocess.run(self.command(*words), capture_output=True, text=True, check=False, **options)

    @property
    def _network(self):
        return f"--net=/run/netns/{self.namespace}"

    def _write_client_settings(self):
        (self.home / "resolv.conf").write_text(f"nameserver {self.address}\n")
        for folder in ("apt/apt.conf.d", "apt/sources.list.d", "apt/preferences.d", "keyrings"):
            (self.home / folder).mkdir(parents=True, exist_ok=True)
        shutil.copyfile(self.signer("debian").keyring, self.home / "keyrings/debian-archive-keyring.gpg")
        (self.home / "apt/apt.conf.d/ca").write_text(f'Acquire::https::CaInfo "{self.ca.certificate}";\n')
        codename = platform.freedesktop_os_release()["VERSION_CODENAME"]
        (self.home / "apt/sources.list.d/debian.sources").write_text(debian_sources(codename))


def debian_sources(codename, keyring=_KEYRINGS / "debian-archive-keyring.gpg"):
    """Returns the apt sources of a new Debian machine."""
    suites = {"debian": f"{codename} {codename}-updates", "debian-security": f"{codename}-security"}
    return "\n".join(
        f"Types: deb\nURIs: http://deb.debian.org/{folder}\nSuites: {names}\nComponents: main\nSigned-By: {keyring}\n"
        for folder, names in suites.items()
    )
