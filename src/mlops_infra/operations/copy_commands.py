"""Commands for a copy destination that is a directory, by SSH or on a master.

The workstation and the masters' timer use the same. Each reads its arguments from the first line of standard input, so
that no path is ever part of a command line. Plain POSIX sh: the destination may be a small storage device.
"""

from __future__ import annotations

from shlex import join

__all__ = ["COMMIT", "GET", "LIST", "LIST_REVOKED", "PIECE", "PUT", "REMOVE", "REVOKED", "folder_guard"]

PIECE = 16 * 1024 * 1024
"""Bytes that one exchange moves at the most."""

LIST = 'read -r d; cd "$d" 2>/dev/null || exit 0; for f in *.tar.age; do [ ! -f "$f" ] || stat -c "%s %n" "$f"; done'
"""Input: directory. Output: size and name of each bundle."""

REVOKED = ".revoked"
"""The ending of the empty files that note revoked grants."""
LIST_REVOKED = f'read -r d; cd "$d" || exit 1; for f in *{REVOKED}; do [ ! -f "$f" ] || echo "$f"; done'
"""Input: directory. Output: the names of those files. It fails without the directory, whose disk may be missing."""

PUT = (
    'umask 077; read -r d n offset; mkdir -p "$d" && cd "$d" || exit 1; f=".$n.part"; [ "$offset" != 0 ] || '
    '{ find . -maxdepth 1 -name ".*.tar.age.part" -mtime +0 -exec rm -f {} +; : >"$f"; }; '
    'have=$(stat -c %s "$f") && [ "$have" -ge "$offset" ] && truncate -s "$offset" "$f" && cat >>"$f"'
)
"""Input: directory, name and offset, then the bytes from that offset on. The same bytes may be sent twice.

The first piece removes incomplete copies that are older than a day, or failed transfers would fill the disk."""

COMMIT = (
    'read -r d n sum; cd "$d" || exit 1; [ "$(sha256sum ".$n.part" | cut -d " " -f 1)" = "$sum" ] || '
    '{ rm -f ".$n.part"; echo "the file that arrived differs from the one that was sent" >&2; exit 3; }; '
    'sync; mv -f ".$n.part" "$n"'
)
"""Input: directory, name and sha256. Gives the file its name if it is complete."""

GET = f'read -r d n offset; cd "$d" && [ -f "$n" ] && tail -c "+$((offset + 1))" "$n" | head -c {PIECE}'
"""Input: directory, name and offset. Output: at most `PIECE` bytes from that offset on."""

REMOVE = 'read -r d; cd "$d" || exit 1; while read -r n; do case $n in */*) ;; *) rm -f "./$n" ;; esac; done'
"""Input: directory, then one name a line."""

_IS_APART = (
    'there=$1; until [ -e "$there" ]; do there=$(dirname "$there"); done; disk=$(stat -c %d "$there/.") || exit 1; '
    'case $(stat -f -c %T "$there/.") in tmpfs | ramfs) echo "$1 is in memory, and not on a disk" >&2; exit 1 ;; esac; '
    # Two partitions or logical volumes of one disk fail together. A NAS has no disks here.
    'disks_of() { lsblk -nrso TYPE,NAME "$(findmnt -nvfo SOURCE -T "$1/.")" 2>/dev/null | grep "^disk " | sort -u; }; '
    'disks=$(disks_of "$there"); '
    'for own in / /var/lib /var/lib/etcd "$2"; do [ ! -d "$own" ] || '
    '{ [ "$(stat -c %d "$own/.")" != "$disk" ] && [ "$(disks_of "$own")" != "${disks:-none}" ]; } || '
    '{ echo "$1 is on the same disk as $own: mount its disk or NAS on $(uname -n)" >&2; exit 1; }; done'
)


def folder_guard(folder: str, volumes: str) -> str:
    """Returns a command for a node that fails unless this folder is on another disk than the system and the volumes.

    Without its mount, backups would fill the disk whose loss they should survive. A NAS that hangs fails it too.
    """
    return join(("timeout", "-v", "60", "sh", "-c", _IS_APART, "sh", folder, volumes))
