#!/bin/sh
# Written by mlops-infra. Copies this host's sshd and rsync with their libraries to $1/tools, for `mlops ssh`.
# Images have neither. Pods see the copies at /opt/mlops, and can run them whatever their own C library is.
set -eu
mkdir -p "$1"
# A file system of its own can be made read-only for all teams, also for a pod that is root.
mount -t tmpfs -o mode=755,size=200m,nosuid,nodev mlops-infra-tools "$1"
mkdir -p "$1/new/bin" "$1/new/lib"
cd "$1/new"
for program in /usr/sbin/sshd /usr/lib/openssh/sshd-session /usr/lib/openssh/sshd-auth /usr/lib/openssh/sftp-server \
  /usr/bin/ssh-keygen /usr/bin/scp /usr/bin/rsync; do
  [ -x "$program" ] || continue
  libraries=$(ldd "$program" | grep -o '/[^ ]*')
  # shellcheck disable=SC2086
  cp -Lu "$program" $libraries lib
  printf '#!/bin/sh\nexec /opt/mlops/%s --library-path /opt/mlops/lib /opt/mlops/lib/%s "$@"\n' \
    lib/ld-* "${program##*/}" >"bin/${program##*/}"
done
cp "${0%/*}/serve" "${0%/*}/shell" .
{
  # Only who may run commands in the pod gets here, so there is no further login.
  printf '%s\n' 'PermitEmptyPasswords yes' 'PrintMotd no' 'PrintLastLog no' 'LogLevel FATAL' 'ClientAliveInterval 60' \
    'Subsystem sftp /opt/mlops/bin/sftp-server'
  [ ! -e bin/sshd-session ] || echo 'SshdSessionPath /opt/mlops/bin/sshd-session'
  [ ! -e bin/sshd-auth ] || echo 'SshdAuthPath /opt/mlops/bin/sshd-auth'
} >sshd_config
chmod -R 755 .
mv "$1/new" "$1/tools"
mount -o remount,ro "$1"
