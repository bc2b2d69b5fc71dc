"""A Perl program that queries health pages, other nodes' ports, the cluster's DNS and Prometheus in parallel."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from shlex import join

from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.capabilities import Reports
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.preflight.ports import PROXY_HEALTH_PORT, is_ipv4, node_connections

__all__ = ["PROGRAM", "dns_address", "from_masters", "from_nodes"]


PROGRAM = r"""
# get:NAME:ADDRESS:PORT:PATH sends an HTTP request; own: does so at the address that this host uses towards ADDRESS.
# way:ADDRESS:PORT tries a TCP port. dns:ADDRESS:PORT:NAME resolves a name. vxlan tries kube-proxy on the other nodes
# through the tunnel, by HTTP without TLS, so that no server logs a broken handshake. peers are the nodes it leads to.
# vxlan:NETWORK:LENGTH also counts routes into that network that have no tunnel.
# login:FILE names the header for later queries to Prometheus.
use Socket; use Fcntl;
$SIG{PIPE} = "IGNORE";
my ($started, $login, %jobs, $ways) = (time, "");
sub start {
  my %j = @_;
  my $how = $j{kind} eq "dns" ? SOCK_DGRAM : SOCK_STREAM;
  my $to = inet_aton($j{to}) or return;
  socket($j{h}, PF_INET, $how, 0) or return;
  fcntl($j{h}, F_SETFL, O_NONBLOCK);
  $j{in} = ""; $j{end} = $started + ($j{kind} eq "get" ? 5 : 3);
  $ways++ if $j{kind} =~ /way|vxlan/;
  if (connect($j{h}, pack_sockaddr_in($j{port}, $to)) or $!{EINPROGRESS}) { $jobs{fileno $j{h}} = \%j }
  else { report(\%j, $!) }
}
sub report {
  my ($j, $error) = @_;
  my $kind = $j->{kind};
  if ($kind eq "dns") {
    my ($id, $flags, $asked, $found) = unpack "n4", $j->{in};
    print "dns\t", $error || (($flags & 15) || !$found ? "code " . ($flags & 15) . ", $found answers" : "ok"), "\n";
  } elsif ($kind ne "get") {
    # A refused connection shows that the network is open.
    print "$kind\t$j->{to} $j->{port} $error\n" if $error and $error !~ /refused/i;
  } elsif ($j->{name} eq "etcd") {
    for (split /\n/, $j->{in}) {
      print "etcd-wal\t$1 $2\n" if /^etcd_disk_wal_fsync_duration_seconds_bucket\{le="([^"]+)"\} (\S+)/;
    }
  } elsif ($j->{name} =~ /targets|deprecated|watchdog|alerts/) {
    my (undef, $body) = split /\r\n\r\n/, $j->{in}, 2;
    $body =~ s/[\r\n]+/ /g if $body;
    print "$j->{name}\t$body\n" if $body;
  } else {
    my ($line) = split /\r?\n/, $j->{in};
    print "$j->{name}\t", $line || ($error =~ /no response/ ? "no response" : "refused"), "\n";
  }
}
for (@ARGV) {
  my ($kind, @w) = split /:/, $_, 5;
  if ($kind eq "own" and socket(my $s, PF_INET, SOCK_DGRAM, 0) and my $to = inet_aton($w[1])) {
    # Nothing is sent: connect on UDP only makes the kernel choose the local address.
    connect($s, pack_sockaddr_in(9, $to)) and $w[1] = inet_ntoa((unpack_sockaddr_in(getsockname $s))[1]);
    $kind = "get";
  } elsif ($kind eq "login") {
    if (open my $file, "<", $w[0]) { ($login = <$file>) =~ s/\n/\r\n/ }
    next;
  }
  if ($kind eq "get") {
    my $out = "GET $w[3] HTTP/1.0\r\nHost: $w[1]\r\n" . ($w[3] =~ /^.api.v1/ ? $login : "") . "\r\n";
    start(kind => $kind, name => $w[0], to => $w[1], port => $w[2], out => $out);
  } elsif ($kind eq "way") { start(kind => $kind, to => $w[0], port => $w[1]) }
  elsif ($kind eq "dns") {
    my $name = join "", map { pack "C/a*", $_ } split /\./, $w[2];
    my $out = pack("n6", $$ & 65535, 256, 1, 0, 0, 0) . "$name\0" . pack("n2", 1, 1);
    start(kind => $kind, to => $w[0], port => $w[1], out => $out);
  } elsif (open my $routes, "<", "/proc/net/route") {
    my ($tried, @peers);
    while (<$routes>) {
      my ($card, $net, $by, $mask) = (split)[0, 1, 2, 7];
      my $length = unpack "%32b*", pack "L", hex $mask;
      print "cni\t", inet_ntoa(pack "L", hex $net), "/$length\n" if $card eq "cni0";
      my $direct = @w && unpack("B$w[1]", pack "L", hex $net) eq unpack("B$w[1]", inet_aton $w[0]);
      next if ($card ne "flannel.1" and !$direct) or $by eq "00000000";
      push @peers, inet_ntoa(pack "L", hex $net);
      start(kind => "vxlan", to => $peers[-1], port => @PROXY_HEALTH_PORT@) if $tried++ < 48;
    }
    print "peers\t@peers\n" if -e "/sys/class/net/flannel.1";
  }
}
while (%jobs) {
  my ($r, $w) = ("", "");
  for (keys %jobs) { my $j = $jobs{$_}; vec($j->{up} ? $r : $w, $_, 1) = 1 }
  select($r, $w, undef, 0.5);
  for (keys %jobs) {
    my $j = $jobs{$_}; my $error; my $over = 0;
    if (!$j->{up} and vec($w, $_, 1)) {
      $! = unpack "i", getsockopt($j->{h}, SOL_SOCKET, SO_ERROR);
      if ($! + 0) { $error = "$!" }
      elsif (!$j->{out}) { $over = 1 }
      else { $j->{up} = 1; syswrite $j->{h}, $j->{out}; $j->{sent} = time }
    } elsif ($j->{up} and vec($r, $_, 1)) {
      my $n = sysread $j->{h}, $j->{in}, 65536, length $j->{in};
      if (!defined $n) { $error = "$!" unless $!{EAGAIN} }
      elsif (!$n or $j->{kind} eq "dns") { $over = 1 }
    } elsif ($j->{up} and $j->{kind} eq "dns" and time > $j->{sent}) { syswrite $j->{h}, $j->{out}; $j->{sent} = time }
    $error = "no response" if !$error and !$over and time >= $j->{end};
    next unless $error or $over;
    report($j, $error); close $j->{h}; delete $jobs{$_};
  }
}
print "ways\t$ways\n" if $ways;
""".replace("@PROXY_HEALTH_PORT@", str(PROXY_HEALTH_PORT))
"""For `perl -e`, with the modules of Debian's and Ubuntu's perl-base. It must not contain an apostrophe."""


def from_nodes(cluster: Cluster) -> str:
    """The program's arguments for every node."""
    return join(_nodes(cluster))


def from_masters(cluster: Cluster) -> str:
    """The program's additional arguments for masters."""
    return join(_masters(cluster))


def _nodes(cluster: Cluster) -> Iterator[str]:
    yield from (f"way:{address}:{port}" for address, port in node_connections(cluster, "worker"))
    # With host-gw nodes have no address in the pod network to connect to, and Flannel repairs its routes itself.
    if cluster.network.has_tunnel:
        pods = cluster.network.pod_cidr.replace("/", ":")
        yield f"vxlan:{pods}" if cluster.network.backend == "vxlan-direct" and "." in pods else "vxlan"
    server = dns_address(cluster)
    if is_ipv4(server):
        yield f"dns:{server}:53:kubernetes.default.svc.{cluster.network.dns_domain}"


def _masters(cluster: Cluster) -> Iterator[str]:
    common = set(node_connections(cluster, "worker"))
    yield from (f"way:{a}:{p}" for a, p in node_connections(cluster, "master") if (a, p) not in common)
    yield from (word for addon in having(Reports, cluster) for word in addon.doctor_queries(cluster))


def dns_address(cluster: Cluster) -> str:
    """The address of the cluster's DNS: kubeadm assigns the tenth address of the Service network."""

    given = cluster.kubelet.config.get("clusterDNS")
    servers = given if isinstance(given, list) and given else [ipaddress.ip_network(cluster.network.service_cidr)[10]]
    return str(servers[0])
