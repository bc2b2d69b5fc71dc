#!/usr/bin/env bash
# The guess: `install -m 4755 -o OWNER` makes a file with this mode and this owner, whoever's coreutils they are.
#
# Seen with the `install` of uutils 0.8.0, with which Ubuntu 26.04 was released: the owner is right, but the set-user-ID bit
# is gone. It changes the owner last, and for that Linux removes the bit. GNU's `install` sets the mode last. So does that of
# uutils 0.12.0.
#
# Needs root, and cargo 1.88.
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
export CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 CARGO_TARGET_DIR=$work/target
echo text >file
made() { # program: the mode of the file that it makes
  "$1" -m 4755 -o daemon -g daemon file new
  stat -c '%a %U' new
}
for version in 0.8.0 0.12.0; do
  cargo install --quiet --debug --locked --root "$version" "uu_install@$version"
done
seen="GNU: $(made install), 0.8.0: $(made 0.8.0/bin/install), 0.12.0: $(made 0.12.0/bin/install)"
echo "$seen"
[ "$seen" = "GNU: 4755 daemon, 0.8.0: 755 daemon, 0.12.0: 4755 daemon" ]
