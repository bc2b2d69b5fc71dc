# The state of the cards, the driver and the CDI files. Lines of a word and its value.
boot=/boot
library=/lib/modules
cdi=/run/cdi
# Until `up` has turned persistence on, nvidia-smi initialises every idle card first.
seconds=60
[ ! -e "/etc/systemd/system/${persistence_unit:?}" ] || seconds=8
# With a broken GPU nvidia-smi may outlive every signal. So `timeout` waits for a shell, and nvidia-smi holds neither the
# pipes nor the batch lock of the caller.
# shellcheck disable=SC2016
said=$(timeout "$seconds" sh -c 'said=$("$@" 2>&1); status=$?; echo "$said"; exit $status' sh \
  nvidia-smi --query-gpu=name,memory.total,driver_version --format=csv,noheader,nounits 2>/dev/null 3>&- 4>&- 9>&-)
case $? in
  0) printf '%s\n' "$said" | sed -n 's/^.*, [^,]*, [0-9.]*$/card &/p' ;;
  124) echo "error nvidia-smi does not respond within $seconds s" ;;
  127) echo "error nvidia-smi is not installed" ;;
  *) echo "error $(printf '%s\n' "$said" | head -n 1)" ;;
esac
# The driver lists the NVSwitches of HGX A100 and H100. Those of HGX B200 are not on the PCI bus: there the GPUs wait.
switches=$(ls -A /proc/driver/nvidia-nvswitch/devices 2>/dev/null | head -n 1)
case $said in *"NVIDIA B"[0-9]*) is_blackwell=yes ;; *) is_blackwell= ;; esac
if [ -n "$switches$is_blackwell" ] && ! grep -qsx nv-fabricmanage /proc/[0-9]*/comm; then
  [ -z "$switches" ] || echo "no-fabric the driver lists the NVSwitch $switches"
  [ -n "$switches" ] || ! timeout $((seconds / 2)) nvidia-smi -q -i 0 2>&1 3>&- 4>&- 9>&- | grep -A 1 '^ *Fabric$' | grep -q ': In Progress' ||
    echo "no-fabric nvidia-smi -q shows the fabric's state as In Progress"
  dpkg-query -W -f '${db:Status-Status} ${Package} ${Version}\n' 'nvidia-fabricmanager*' 2>/dev/null |
    sed -nE 's/^installed nvidia-fabricmanager(-[0-9]+)? ([0-9]+:)?([^-]*).*/fabric-manager \3/p'
fi
# This is the ID of systemd's message that a unit has started.
starts=$(journalctl -q -b -o cat UNIT=nvidia-fabricmanager.service MESSAGE_ID=39f53479d3a045ac8e11786248231fbf | wc -l)
[ "$starts" -le 1 ] || echo "fabric-starts $starts"
[ ! -d /sys/module/nouveau ] || echo "nouveau loaded"
[ ! -d /sys/module/nvidia ] || echo "module loaded"
running=$(uname -r)
if [ -e "$boot/vmlinuz-$running" ]; then
  new=$(cd "$boot" && printf '%s\n' vmlinuz-*-"${running##*-}" | sed 's/^vmlinuz-//' | sort -V | tail -n 1)
  [ "$new" = "$running" ] || grep -qsE "/${module_file:?}[.]ko" "$library/$new/modules.dep" || echo "kernel $new"
fi
# The device plugin writes its file at each start: JSON in one line.
for file in "$cdi"/k8s.device-plugin.nvidia.com-*.json; do
  [ -f "$file" ] || continue
  echo "cdi $file"
  grep -q '"/dev/nvidia-uvm"' "$file" || echo "without-uvm $file"
  grep -o '"hostPath":"[^"]*"' "$file" | cut -d '"' -f 4 | sort -u | while read -r path; do
    [ -e "$path" ] || echo "stale $path no longer exists"
  done
  grep -oE '"path":"/dev/[^"]*"[^{}]*"major":[0-9]+' "$file" | sed -E 's/^"path":"([^"]*)".*:/\1 /' | sort -u |
    while read -r path major; do
      [ ! -e "$path" ] || [ "$(($(stat -c 0x%t "$path")))" = "$major" ] || echo "stale $path no longer has the major number $major"
    done
done
journalctl -q -b -t kernel -o cat -g 'NVRM: Xid' -n 20 | sed 's/^/xid /'
