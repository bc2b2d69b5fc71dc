"""The complete model of cluster.yaml."""

from __future__ import annotations

from pathlib import PurePosixPath

from pydantic import model_validator

from mlops_infra.model.releases.data import parse_version
from mlops_infra.model.sections.access import Access
from mlops_infra.model.sections.addons import UserAddon
from mlops_infra.model.sections.backup import BackupSettings
from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.host_settings import Containerd, ExtraVolume, HostSettings, Kubeadm, Kubelet
from mlops_infra.model.sections.hosts import CONTROL_PLANE_TAINT, MASTER_PORT, Host, Hosts, Role, Taint
from mlops_infra.model.sections.ingress import IngressController
from mlops_infra.model.sections.lb import LoadBalancer
from mlops_infra.model.sections.logging import Logging
from mlops_infra.model.sections.metallb import MetalLB
from mlops_infra.model.sections.metrics import Metrics
from mlops_infra.model.sections.mirrors import Mirrors
from mlops_infra.model.sections.ml import GARAGE, SINGLE_GARAGE, Ml, RunningStore
from mlops_infra.model.sections.monitoring import Monitoring
from mlops_infra.model.sections.network import Network
from mlops_infra.model.sections.ranges import is_address
from mlops_infra.model.sections.ssh import Ssh
from mlops_infra.model.sections.storage import Storage
from mlops_infra.model.sections.teams import Team
from mlops_infra.model.sections.timeouts import Timeouts
from mlops_infra.model.sections.values import Cidr, ClusterName, HostOrAddress
from mlops_infra.model.sections.versions import Versions
from mlops_infra.model.sections.workbench import Workbench

__all__ = ["AUDIT_LOG", "AUDIT_POLICY", "ENCRYPTION_FILE", "ENCRYPTION_FLAG", "Cluster", "MetalLB", "Security"]

AUDIT_POLICY = "/etc/kubernetes/mlops-infra-audit-policy.yaml"
AUDIT_LOG = "/var/log/kubernetes/audit/audit.log"
ENCRYPTION_FLAG = "encryption-provider-config"
ENCRYPTION_FILE = "/etc/kubernetes/pki/mlops-infra-encryption.yaml"
"""With the key of `security.encrypt_secrets`. kubeadm mounts this directory, and clears it in a reset."""


class Security(Section):
    expose_metrics: bool = True
    """True: control-plane metrics listen on 0.0.0.0 (all masters share one ClusterConfiguration, so a node's own
    address is not possible). False: on 127.0.0.1, and without alerts for these components."""
    approve_kubelet_certificates: bool = True
    """True: a timer on the masters checks and approves the serving certificates of kubelets. False: you approve
    them."""
    audit: bool = False
    """True: each API server logs who changed what, without contents, in /var/log/kubernetes/audit; the log store
    collects it."""
    encrypt_secrets: bool = True
    """True: Secrets are encrypted in etcd, with a key that is only on the masters and in backups. It cannot be switched
    off again. Without effect while hosts are `adopted`, or `kubeadm.api_server_args` names another configuration."""
    firewall: bool | None = None
    """Default: other machines cannot connect to pods, to the addresses of Services, to etcd, kubelets and metrics.
    True: nor to node ports and HAProxy's statistics. False: no firewall. All other traffic is unaffected, SSH
    included."""
    allow_from: tuple[Cidr, ...] = ()
    """Networks that may connect to the hosts' ports that the firewall closes, but not to pods. With `firewall: true`
    so may the address from which `up` connects."""

    @property
    def has_firewall(self) -> bool:
        return self.firewall is not False

    @property
    def has_strict_firewall(self) -> bool:
        """Whether the firewall also closes node ports and HAProxy's statistics."""
        return self.firewall is True


class Cluster(Section):
    name: ClusterName
    """The name of the platform; used in the default endpoint name and in the kubeconfig context."""
    control_plane_endpoint: HostOrAddress = ""
    """The DNS name or address of the API. Default: the DNS name in `lb.external`, or else `api.<name>.internal`."""
    compact: bool = False
    """True: while the platform has only one node, CoreDNS and the ingress controller have one pod each, add-ons request
    40% of their usual CPU, and runs and endpoints have smaller defaults. Two cores are then enough. Without effect on
    several nodes."""
    versions: Versions = Versions()
    ssh: Ssh
    hosts: Hosts
    network: Network = Network()
    lb: LoadBalancer = LoadBalancer()
    host: HostSettings = HostSettings()
    containerd: Containerd = Containerd()
    kubelet: Kubelet = Kubelet()
    kubeadm: Kubeadm = Kubeadm()
    metallb: MetalLB = MetalLB()
    ingress: IngressController = IngressController()
    storage: Storage = Storage()
    metrics: Metrics = Metrics()
    monitoring: Monitoring = Monitoring()
    logging: Logging = Logging()
    ml: Ml = Ml()
    workbench: Workbench = Workbench()
    teams: tuple[Team, ...] = ()
    """Teams that are kept apart. One that leaves the list keeps its data."""
    addons: tuple[UserAddon, ...] = ()
    """Your own Helm charts and manifests."""
    mirrors: Mirrors = Mirrors()
    security: Security = Security()
    access: Access = Access()
    backup: BackupSettings = BackupSettings()
    timeouts: Timeouts = Timeouts()

    @model_validator(mode="after")
    def _with_kubelet_defaults(self) -> Cluster:
        # Kubelets before 1.32 lack `singleProcessOOMKill`.
        has_setting = (parse_version(self.versions.kubernetes) or ()) >= (1, 32)
        kubelet = self.kubelet.with_defaults(
            kills_single_processes=self.workbench.enabled and has_setting, hides_images=self.hides_cached_images
        )
        return self.model_copy(update={"kubelet": kubelet})

    @property
    def endpoint_name(self) -> str:
        """The DNS name or address through which nodes reach the API. A name is in /etc/hosts of every node, unless the
        external load balancer has a name in DNS."""
        external = self.lb.external or ""
        return self.control_plane_endpoint or ("" if is_address(external) else external) or f"api.{self.name}.internal"

    @property
    def endpoint_address(self) -> str:
        """The address of the endpoint: the VIP, the external load balancer (also its DNS name), the first load
        balancer, or the only master."""
        if self.lb.vip:
            return self.lb.vip.address
        if self.lb.external:
            return self.lb.external
        if self.hosts.lb:
            return self.hosts.lb[0].node_address
        return self.hosts.masters[0].node_address

    @property
    def can_move(self) -> bool:
        """Whether a restore can rebuild the platform at a new address. An adopted master would lose its own flags."""
        return len(self.all_hosts) == 1 and not self.hosts.masters[0].adopted

    @property
    def endpoint_port(self) -> int:
        """The port of the API at the endpoint: the port of the load balancer if there is one."""
        return self.lb.api_port if self.hosts.lb or self.lb.external or self.lb.vip else MASTER_PORT

    @property
    def audit_volumes(self) -> tuple[ExtraVolume, ...]:
        """What `security.audit` mounts in the pods of the API servers."""
        if not self.security.audit:
            return ()
        return ExtraVolume(path=AUDIT_POLICY), ExtraVolume(path=str(PurePosixPath(AUDIT_LOG).parent), writable=True)

    @property
    def encrypts_secrets(self) -> bool:
        """Whether `security.encrypt_secrets` has an effect."""
        is_own = ENCRYPTION_FLAG in self.kubeadm.api_server_args
        return self.security.encrypt_secrets and not is_own and not self.is_adopted

    @property
    def enforces_policies(self) -> bool:
        """Whether the enforcer of NetworkPolicy is wanted."""
        if self.network.policies is None:
            return self.network.is_ours and not self.is_adopted
        return self.network.policies

    @property
    def separates_teams(self) -> bool:
        """Whether there are teams whose pods are closed to others."""
        return self.enforces_policies and bool(self.teams)

    @property
    def hides_cached_images(self) -> bool:
        """Whether nodes by default do not list their images, because some belong to one team."""
        is_private = self.ml.registry and bool(self.teams) and "*" not in (self.ml.shared_images or ())
        return is_private and not self.is_adopted

    @property
    def is_compact(self) -> bool:
        """Whether `compact` has an effect."""
        return self.compact and len(self.nodes) == 1

    @property
    def ingress_replicas(self) -> int:
        """Pods of the ingress controller."""
        return 1 if self.is_compact else self.ingress.replicas

    @property
    def has_monitoring(self) -> bool:
        """Whether monitoring is enabled and there are nodes for its pods."""
        return self.monitoring.enabled and bool(self.pod_nodes)

    @property
    def has_monitoring_login(self) -> bool:
        """Whether Prometheus and Alertmanager ask for a login."""
        return self.monitoring.enabled and self.monitoring.login.enabled is not False

    @property
    def has_monitoring_standby(self) -> bool:
        """Whether a second Prometheus and a second Grafana run."""
        return self.monitoring.enabled and self.monitoring.replicas > 1 and len(self.pod_nodes) > 1

    @property
    def team_names(self) -> tuple[str, ...]:
        return tuple(team.name for team in self.teams)

    @property
    def user_namespaces(self) -> tuple[str, ...]:
        """The namespaces in which people work: those of the operators, then those of the teams."""
        return (*self.access.operator_namespaces, *self.team_names)

    @property
    def dumps_ml_database(self) -> bool:
        """Whether the masters keep encrypted dumps of MLflow's database."""
        return self.ml.tracking and self.backup.ml_database and bool(self.pod_nodes)

    @property
    def unsaved_ml_data(self) -> str:
        """What only backups of volumes can save, for messages."""
        return "results, models and images" if self.dumps_ml_database else "experiments, models and images"

    @property
    def ml_replicas(self) -> int:
        """Instances of the database and of the object store."""
        return self.ml.replicas or (3 if len(self.pod_nodes) >= 3 else 1)

    @property
    def new_ml_store(self) -> str:
        """The object store that a new platform gets, and that `ml migrate` moves to."""
        return GARAGE if self.ml_replicas > 1 else SINGLE_GARAGE

    @property
    def ml_store(self) -> str:
        """The object store that has the platform's objects."""
        return self.ml.running.name or self.new_ml_store

    @property
    def ml_stores(self) -> tuple[str, ...]:
        """The object stores that run: none with the site's own, and two during a migration."""
        names = filter(None, (self.ml_store, self.ml.running.target)) if self.ml.has_object_store else ()
        return tuple(dict.fromkeys(names))

    def with_ml_store(
        self, name: str, *, target: str = "", sizes: tuple[tuple[str, str], ...] = (), salts: str = ""
    ) -> Cluster:
        """The same platform with the object store that it runs; an empty name stands for a new one."""
        running = RunningStore(
            "" if name == self.new_ml_store else name, "" if target == name else target, sizes, salts
        )
        return self if running == self.ml.running else self.model_copy(update={"ml": self.ml.with_running(running)})

    @property
    def nodes(self) -> tuple[Host, ...]:
        """Masters, then workers, in file order."""
        return self.hosts.masters + self.hosts.workers

    @property
    def pod_nodes(self) -> tuple[Host, ...]:
        """The nodes that run ordinary pods: the workers, then the masters without a taint that keeps pods off."""
        return (*self.hosts.workers, *(master for master in self.hosts.masters if self.runs_pods(master)))

    @property
    def is_adopted(self) -> bool:
        """Whether a node still has the settings of a cluster that somebody else built. Then all keep those that they
        share: kubeadm gives them to new nodes too."""
        return any(host.adopted for host in self.nodes)

    def runs_pods(self, host: Host) -> bool:
        """Whether ordinary pods can start on this node. A worker counts in any case: its taints are for some pods."""
        if host in self.hosts.masters:
            return all(taint.effect == "PreferNoSchedule" for taint in self.taints_of(host))
        return host not in self.hosts.lb

    def taints_of(self, host: Host) -> tuple[Taint, ...]:
        """The taints in the file, or the default: on masters kubeadm's, unless the only node is a master."""
        if host.taints is not None:
            return host.taints
        return (CONTROL_PLANE_TAINT,) if host in self.hosts.masters and len(self.nodes) > 1 else ()

    @property
    def all_hosts(self) -> tuple[Host, ...]:
        """Load balancers, masters, workers, in file order."""
        return self.hosts.lb + self.nodes

    def role(self, name: str) -> Role:
        """The role of the host with this name. Raises KeyError for an unknown name."""
        for role, group in (("lb", self.hosts.lb), ("master", self.hosts.masters), ("worker", self.hosts.workers)):
            if any(h.name == name for h in group):
                return role  # type: ignore[return-value]
        raise KeyError(name)

    def host_named(self, name: str) -> Host:
        """The host with this name. Raises KeyError for an unknown name."""
        for host in self.all_hosts:
            if host.name == name:
                return host
        raise KeyError(name)

    def with_hosts(self, **groups: tuple[Host, ...]) -> Cluster:
        """A copy with other hosts in these groups: `lb`, `masters`, `workers`. They are not checked."""
        return self.model_copy(update={"hosts": self.hosts.model_copy(update=groups)})
