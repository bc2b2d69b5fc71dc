#!/bin/sh
# Written by mlops-infra. Serves one SSH connection on standard input and output, in the container of a run's program.
set -e
control=/work/.mlops own=/dev/shm/.mlops-ssh
[ -e $control/start ] || echo 'mlops: waiting for its packages and data' >&2
until [ -e $control/start ]; do sleep 1; done
if [ ! -d $own ]; then
  mkdir -m 700 $own.$$
  # sshd clears the environment. It has secrets, so it stays in memory.
  (unset TERM; export -p) >$own.$$/environment
  /opt/mlops/bin/ssh-keygen -q -t ed25519 -N '' -f $own.$$/key </dev/null >&2
  # Of several first connections one wins.
  ln -s $own.$$ $own 2>/dev/null || :
fi
# This keeps a notebook from ending as idle.
while kill -0 $$; do : >$control/ssh; sleep 2; done </dev/null >/dev/null 2>&1 &
exec /opt/mlops/bin/sshd -i -e -f /opt/mlops/sshd_config -h $own/key
