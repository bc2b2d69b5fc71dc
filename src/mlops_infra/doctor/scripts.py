"""The doctor's read-only sh scripts. They print `key<TAB>value` lines, limit their run time and omit unknown values."""

from __future__ import annotations

from mlops_infra.core import bracketed
from mlops_infra.doctor.parallel_probe import PROGRAM, from_masters, from_nodes
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import MASTER_PORT, Host
from mlops_infra.phases.context import TEXTFILES
from mlops_infra.phases.preflight.ports import PROXY_HEALTH_PORT

__all__ = ["CONTAINERS", "balancer", "certificates", "control_plane", "conversions", "kubelet", "machine"]

_TAB = r"""t=$(printf '\t')
report() { while IFS= read -r l; do printf '%s\t%s\n' "$1" "$l"; done; }
"""

_READYZ = r"""
# GET /readyz over TLS, verified if the cluster's CA is there. Prints the status line, failed checks and errors.
readyz() {
  ca=/etc/kubernetes/pki/ca.crt
  if [ -r "$ca" ]; then set -- "$1" "$2" -CAfile "$ca" -verify_return_error; fi
  n=$1 a=$2; shift 2
  printf 'GET /readyz HTTP/1.0\r\n\r\n' | timeout -k 1 8 openssl s_client -connect "$a" -quiet "$@" 2>&1 |
    tr -d '\r' | grep -E '^HTTP/|^\[-\]|^ok$|rrno|verify error|refused|timed out|failed$' | head -n 6 | report "$n"
}
"""

_CRICTL = 'crictl() { timeout -k 1 6 crictl --timeout 4s "$@"; }\n'

CONTAINERS = (
    _CRICTL
    + r"""crictl ps -a -o json 2>&1 | sed -n -E -e '/^ {6}"id":|"(attempt|name|state)":|rror|FATA/p' \
  -e '/"io\.kubernetes\.pod\.(name|namespace)":/p' | head -c 200000"""
)
"""Lists a node's containers as a few lines of crictl's JSON each; `parse_containers` reads them."""


def machine() -> str:
    """Disks, failed units, clock, memory, conntrack, packages. Runs on every host; mostly reads files of /proc."""
    return (
        _TAB
        + r"""
root=$(sed -n 's/^root = "\(.*\)"$/\1/p' /etc/containerd/config.toml 2>/dev/null)
df -P -k / /var /var/lib /var/lib/etcd "${root:-/var/lib/containerd}" /var/lib/kubelet /var/log 2>/dev/null |
  sed 1d | sort -u | report disk
df -P -i / /var /var/lib /var/lib/etcd "${root:-/var/lib/containerd}" /var/lib/kubelet /var/log 2>/dev/null |
  sed 1d | sort -u | report inodes
systemctl list-units --state=failed --plain --no-legend --no-pager 2>/dev/null | cut -d' ' -f1 | report failed
# Skipped in containers, which use the machine's clock. timedatectl would start a service, so timesyncd's file is first.
if [ ! -e /run/systemd/container ]; then
  if [ -e /run/systemd/timesync/synchronized ]; then echo yes; else timedatectl show -p NTPSynchronized --value; fi \
    2>/dev/null | report synchronised
fi
report init </proc/1/stat
report uptime </proc/uptime
n=/proc/sys/net/netfilter/nf_conntrack
read -r used <${n}_count && read -r most <${n}_max && printf 'conntrack\t%s %s\n' "$used" "$most"
while read -r key value unit; do
  case $key in
  MemTotal:) total=$value ;;
  MemAvailable:) printf 'memory\t%s %s\n' "$total" "$value"; break ;;
  esac
done </proc/meminfo
while read -r device place kind options rest; do
  case $place in
  / | /var | /var/lib | /var/lib/etcd | /var/lib/containerd | /var/lib/kubelet)
    case ,$options, in *,ro,*) how=ro ;; *) how=rw ;; esac
    printf 'mount\t%s %s\n' "$place" "$how" ;;
  esac
done </proc/mounts
for f in /var/lib/dpkg/updates/[0-9]*; do [ ! -e "$f" ] || { printf 'dpkg\t%s\n' "$f"; break; }; done
sed -n -E -e '/^Package: /h' -e '/^Status: .* (unpacked|half-installed|half-configured)$/{g;s/^Package: //;p;}' \
  /var/lib/dpkg/status 2>/dev/null | report half
restriction=/proc/sys/kernel/apparmor_restrict_unprivileged_unconfined
if [ -e $restriction ]; then
  { cat $restriction 2>/dev/null || echo unreadable; } | report restriction
  printf '%s\n' /proc/[0-9]*/attr/apparmor/current | xargs grep -lsF 'cri-containerd.apparmor.d//&' | wc -l |
    report stacked
fi
[ ! -e /run/reboot-required ] || printf 'reboot\tyes\n'
[ -e /run/systemd/container ] || for f in /boot/vmlinuz-[0-9]*; do
  [ ! -e "$f" ] || printf 'kernel\t%s\n' "${f#/boot/vmlinuz-}"
done
# The MAC address of the default route's card. The firmware UUID is the machine's, so containers skip it.
while read -r card target rest; do
  case $target in
  00000000) read -r mac <"/sys/class/net/$card/address" && printf 'mac\t%s\n' "$mac"; break ;;
  esac
done </proc/net/route
[ -e /run/systemd/container ] || { read -r uuid </sys/class/dmi/id/product_uuid; } 2>/dev/null &&
  [ -n "${uuid:-}" ] && printf 'uuid\t%s\n' "$uuid"
timeout -k 1 5 apt-get indextargets --no-release-info --format '$(SOURCESENTRY) $(SITE)' 2>/dev/null |
  grep -F /core:/stable:/v | sort -u | report repository
[ -e /run/systemd/resolve/resolv.conf ] || while read -r key value rest; do
  case $key:$value in nameserver:127.* | nameserver:::1) printf 'stub\t%s\n' "$value" ;; esac
done </etc/resolv.conf
:
"""
    )


def kubelet(cluster: Cluster) -> str:
    """State of kubelet, kube-proxy and containerd, the API at its endpoint, and connections from this node to others.

    Connections can take seconds to time out, so one Perl program tries all of them in parallel with the other queries.
    They write to the pipe behind it, and its results come last.
    """
    endpoint = f"{bracketed(cluster.endpoint_name)}:{cluster.endpoint_port}"
    return (
        _TAB
        + _READYZ
        + _CRICTL
        + rf"""
set -- get:healthz:127.0.0.1:10248:/healthz get:proxyz:127.0.0.1:{PROXY_HEALTH_PORT}:/healthz {from_nodes(cluster)}
if [ -e /etc/kubernetes/manifests/etcd.yaml ]; then
  set -- "$@" get:etcd:127.0.0.1:2381:/metrics {from_masters(cluster)}
fi
perl -e '{PROGRAM}' "$@" 2>/dev/null | {{
exec 3<&0 </dev/null
systemctl show kubelet.service -p SubState --value 2>/dev/null | grep -qx running ||
  journalctl -q --no-pager -o cat -n 60 -u kubelet.service 2>/dev/null |
    grep -E '"command failed"|run.go|^E[0-9]{{4}}|ailed to|rror:' | tail -n 3 | cut -c1-600 | report kubelet-log
if [ -e /run/containerd/containerd.sock ]; then
  {{ crictl info 2>&1 | tr -d '\n' | head -c 100000; echo; }} | report cri
else printf 'cri\tno socket\n'; fi
# MTU of the tunnel, and of the network card below it.
for f in /sys/class/net/flannel.1/lower_*; do
  [ ! -e "$f" ] || {{ read -r inner </sys/class/net/flannel.1/mtu && read -r outer <"$f/mtu" &&
    printf 'mtu\t%s %s %s\n' "$inner" "${{f##*/lower_}}" "$outer"; }}
done
readyz endpoint {endpoint}
cat <&3
}}
"""
    )


def certificates() -> str:
    """Certificates of a node, also those in kubeconfigs: `certificate`, path, base64 of DER or PEM.

    One awk reads all files and prints no line of a private key. `doctor.x509` reads the expiry on the workstation.
    """
    return (
        _TAB
        + r"""
set -- /dev/null
for f in /etc/kubernetes/pki/*.crt /etc/kubernetes/pki/etcd/*.crt \
  /var/lib/kubelet/pki/kubelet-client-current.pem /var/lib/kubelet/pki/kubelet-server-current.pem \
  /etc/kubernetes/admin.conf /etc/kubernetes/super-admin.conf /etc/kubernetes/controller-manager.conf \
  /etc/kubernetes/scheduler.conf; do
  if [ -s "$f" ]; then set -- "$@" "$f"; elif [ -e "$f" ]; then printf 'certificate\t%s\t\n' "$f"; fi
done
awk '
  function report() { if (file != "") print "certificate\t" file "\t" text }
  FNR == 1 { report(); file = FILENAME; text = ""; inside = 0; over = 0 }
  /-----BEGIN CERTIFICATE-----/ && !over { inside = 1; next }
  /-----END CERTIFICATE-----/ { if (inside) over = 1; inside = 0 }
  inside { gsub(/[^A-Za-z0-9+\/=]/, ""); text = text $0 }
  /^ *client-certificate-data: / && !over { text = $2; over = 1 }
  END { report() }' "$@"
"""
    )


def control_plane(host: Host) -> str:
    """State of a master's own API server and etcd member, and the end of their logs if they are down.

    etcd is queried over its JSON gateway with kubeadm's health-check certificate, which works without the API, the
    container runtime and etcdctl. The member list is only read from a member with a leader: without a majority the
    query would time out.
    """
    address = bracketed(host.node_address)
    return (
        _TAB
        + _READYZ
        + rf"""
readyz own {address}:{MASTER_PORT}
runs() {{ grep -qsx "$1" /proc/[0-9]*/comm; }}
log_tail() {{
  f=$(ls -t /var/log/pods/kube-system_"$1"-*/"$1"/*.log 2>/dev/null | head -n 1)
  [ -z "$f" ] || tail -n 3 "$f" | cut -c1-500 | report "$1-log"
}}
etcd() {{
  p=/etc/kubernetes/pki/etcd
  printf 'POST /v3/%s HTTP/1.0\r\nContent-Length: %s\r\n\r\n%s' "$1" "${{#2}}" "$2" |
    timeout -k 1 5 openssl s_client -connect 127.0.0.1:2379 -quiet -CAfile $p/ca.crt -verify_return_error \
      -cert $p/healthcheck-client.crt -key $p/healthcheck-client.key 2>&1 |
    tr -d '\r' | grep -E '^HTTP/|^\{{|rrno|rror:|verify error|refused|No such file'
}}
if runs etcd; then
  s=$(etcd maintenance/status '{{}}')
  [ -z "$s" ] || printf '%s\n' "$s" | report status
  case $s in *'"leader":"'[1-9]*) etcd cluster/member/list '{{"linearizable":true}}' | report members ;; esac
else
  printf 'etcd\tnot running\n'
  log_tail etcd
fi
runs kube-apiserver || log_tail kube-apiserver
while read -r key value; do
  case $key in server:) printf 'server\t%s\n' "$value"; break ;; esac
done </etc/kubernetes/kubelet.conf
# Metrics that the last scheduled backup wrote for node-exporter; its log only if it failed or a copy is missing.
b=$(sed -n 's/^mlops_infra_backup_\([a-z_]*\) \([0-9]*\)$/\1 \2/p' {TEXTFILES}/backup-*.prom 2>/dev/null)
if [ -n "$b" ]; then
  printf '%s\n' "$b" | report backup
  case $b in *last_failure* | *missing_copies\ [1-9]*)
    journalctl -q --no-pager -o cat -n 40 -u mlops-infra-backup.service 2>/dev/null | grep '^backup: ' | tail -n 3 |
      cut -c1-300 | report backup-log ;;
  esac
fi
cd /etc/kubernetes/manifests &&
  grep -Hsoe '- --.*' kube-apiserver.yaml kube-controller-manager.yaml kube-scheduler.yaml | report flag
find /etc/kubernetes -maxdepth 4 -path /etc/kubernetes/tmp -prune -o -type f \( -name '*.key' -o -name '*.conf' \) \
  -perm /077 -print 2>/dev/null | head -n 20 | report open
for m in etcd kube-apiserver kube-controller-manager kube-scheduler; do
  [ -e "/etc/kubernetes/manifests/$m.yaml" ] || {{
    printf 'missing\t%s\n' "$m"
    for d in /etc/kubernetes /root /home /tmp /var/tmp; do
      find "$d" -maxdepth 2 -type f -name "$m.yaml*" ! -path '*/manifests/*' ! -path '*/kubernetes/tmp/*' 2>/dev/null
    done | head -n 1 | while IFS= read -r p; do printf 'elsewhere\t%s\t%s\n' "$m" "$p"; done
  }}
done
:"""
    )


def conversions(host: Host) -> str:
    """The CRDs with a conversion webhook, and its Service. Chosen on a master: all CRDs can be tens of megabytes."""
    service = ".spec.conversion.webhook.clientConfig.service"
    line = f'conversion{{"\\t"}}{{.metadata.name}} {{{service}.namespace}}/{{{service}.name}}{{"\\n"}}'
    return (
        f"timeout -k 1 6 kubectl --kubeconfig /etc/kubernetes/admin.conf --server {host.own_api_server} "
        "get customresourcedefinitions.apiextensions.k8s.io "
        f"""-o 'jsonpath={{range .items[?(@.spec.conversion.strategy=="Webhook")]}}{line}{{end}}' 2>/dev/null"""
    )


def balancer() -> str:
    """Whether HAProxy accepts its configuration file. The password of its statistics page is not printed."""
    return (
        _TAB
        + r"""
command -v haproxy >/dev/null || exit 3
[ -e /etc/haproxy/haproxy.cfg ] || exit 4
haproxy -c -f /etc/haproxy/haproxy.cfg 2>&1 | grep -E 'ALERT|rror' | sed 's/stats auth .*/stats auth …/' |
  head -n 4 | report config
haproxy -c -q -f /etc/haproxy/haproxy.cfg >/dev/null 2>&1; printf 'checked\t%s\n' "$?"
set -- $(grep -lsx haproxy /proc/[0-9]*/comm)
printf 'processes\t%s\n' "$#"
"""
    )
