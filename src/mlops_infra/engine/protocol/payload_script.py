"""The shell script of a batch: runs the actions under a lock, reports each, follows an operation, and verifies.

Lines on stdout: `BATCH nonce id`, then for action or handler number n `A n start`, `A n ok|fail rc [base64 tail]`,
`A n skip` (`H` for handlers), `L text` for each line of an operation, `O done rc`, `O lost` or `O late`, between
`V start` and `V end` the answers to the probes, and last `BATCH-END nonce count` with the number of lines (without
BATCH, the lines between V start and V end, the lines `W text` that say what an action waits for, and BATCH-END).
"""

from __future__ import annotations

import posixpath
from dataclasses import dataclass
from shlex import quote
from typing import Literal

from mlops_infra.core import SCALE, SCALE_VARIABLE, PutFile, Shell, scaled
from mlops_infra.engine.protocol.batch import Batch
from mlops_infra.resources.pending import PENDING_DIR

__all__ = ["Piece", "batch_script", "operation_runner", "result_script"]

_RUN = "/run/mlops-infra"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_GRACE = 90
"""Seconds to wait in addition to the deadline of an operation: for the lock, and for its end."""


@dataclass(frozen=True, slots=True)
class Piece:
    """An action or a handler in the script: its number, and the numbers of the handlers that it notifies.

    `pending`: the name of a handler in PENDING_DIR; empty if it is not recorded there.
    """

    number: int
    kind: Literal["action", "handler"]
    action: PutFile | Shell
    notifies: tuple[int, ...] = ()
    pending: str = ""


_PRELUDE = f"""\
PATH={_PATH}; export PATH
LC_ALL=C; export LC_ALL
umask 077
cd /
trap : HUP PIPE
count=0 failed='' op_rc='' scale={SCALE}
say() {{ count=$((count + 1)); printf '%s\\n' "$*"; }}
"""
# Child processes get the default action of a caught signal. An ignored signal would stay ignored, and pipelines rely on
# SIGPIPE. So a lost connection stops neither this script nor its commands: changes without their handlers are worse.

_ACTIONS = """\
ended() { # kind number rc
  what=ok; out=''
  [ "$3" -eq 0 ] || { what=fail; failed=1; }
  [ ! -s "$d/log" ] || out=$(tail -c 8192 "$d/log" | base64 | tr -d '\\n')
  say "$1 $2 $what $3 $out"
}
skip() { say "$1 $2 skip"; }
put() { # number mode owner group directory name check
  say "A $1 start"
  staged="$5/.$6.mlops-$nonce"
  (
    set -e
    [ -d "$5/" ] || (umask 022; mkdir -p "$5/")
    install -m "$2" -o "$3" -g "$4" "$d/f/$1" "$staged"
    # uutils 0.8 (Ubuntu 26.04) sets the owner last, which removes the set-user-ID bit:
    # docs/decisions/findings/uutils-install-drops-set-user-id.sh
    case $2 in 0*) ;; *) chmod "$2" "$staged" ;; esac
    [ -z "$7" ] || timeout -k 10 $((50 * scale)) sh -c "$7" sh "$staged"
    mv -f -T "$staged" "$5/$6"
  ) >"$d/log" 2>&1 </dev/null 9>&-
  rc=$?
  [ "$rc" -eq 0 ] || rm -f "$staged"
  ended A "$1" "$rc"
}
run() { # kind number deadline
  say "$1 $2 start"
  timeout -k 10 $(($3 * scale)) sh -eu "$d/a/$2.sh" <"$d/i/$2" >"$d/log" 2>&1 9>&-
  rc=$?
  ended "$1" "$2" "$rc"
}
need() { # number name
  case " $needed " in *" $1 "*) return ;; esac
  needed="$needed $1"
  [ -z "$2" ] || { mkdir -p "$pending" && cp "$d/a/$1.sh" "$pending/$2"; }
}
handle() { # number name deadline
  case " $needed " in *" $1 "*) ;; *) skip H "$1"; return ;; esac
  run H "$1" "$3"
  [ "$rc" -ne 0 ] || [ -z "$2" ] || rm -f "$pending/$2"
}
"""

_FOLLOW = """\
follow() { # directory, turns to wait
  turns=0 gone=0 part='' line=''
  [ -r "$1/out" ] || { say 'O lost'; failed=1; return; } # a failed exec would end the shell
  exec 4<"$1/out"
  while :; do
    over=''; [ ! -e "$1/rc" ] || over=1
    while IFS= read -r line <&4; do say "L $part$line"; part=''; done
    part=$part$line
    [ -z "$over" ] || break
    turns=$((turns + 1))
    [ "$turns" -le $(($2 * scale)) ] || { say 'O late'; failed=1; return; }
    if [ $((turns % 10)) -eq 0 ]; then
      pid=''; [ ! -e "$1/pid" ] || read -r pid <"$1/pid"
      if [ -z "$pid" ]; then gone=$((gone + 1)); limit=$((15 * scale)); else
        limit=1
        if [ -d "/proc/$pid" ]; then gone=0; else gone=$((gone + 1)); fi
      fi
      [ "$gone" -le "$limit" ] || { say 'O lost'; failed=1; return; }
    fi
    sleep 0.2
  done
  [ -z "$part" ] || say "L $part"
  read -r op_rc <"$1/rc"
  say "O done $op_rc"
  [ "$op_rc" -eq 0 ] || failed=1
}
"""


def batch_script(batch: Batch, pieces: tuple[Piece, ...]) -> str:
    """main.sh. Its first argument is the directory with the unpacked tar."""
    lines = [_PRELUDE, _ACTIONS, f"d=$1 nonce={batch.nonce} needed='' pending={PENDING_DIR}"]
    begin = f"printf 'BATCH %s %s\\n' {batch.nonce} {quote(batch.id)}"
    steps = [_step(piece, pieces) for piece in pieces]
    if not batch.script:
        lines += [_locking(batch), begin, *steps]
    else:
        # If the same batch is sent again, it gets the result, also while its operation holds the lock.
        op = f"{_RUN}/{batch.id}"
        lines += [_FOLLOW, f"if [ -d {op} ]; then", begin, *_answered(pieces), "else"]
        lines += [_locking(batch), begin, *steps, _start(batch, op), "fi", "exec 9>&-"]
        lines.append(f'[ -n "$failed" ] || follow {op} {_turns(batch)}')
    if batch.verify:
        lines.append('if [ -z "$failed" ]; then say \'V start\'; sh -s <"$d/verify.sh"; say "V end"; fi')
    lines.append(f"printf 'BATCH-END %s %s\\n' {batch.nonce} \"$count\"")
    return "\n".join(lines) + "\n"


def result_script(batch: Batch, works: int, verify: str) -> str:
    """The result of the operation of an earlier batch, with its whole output."""
    op = f"{_RUN}/{batch.id}"
    lines = [_PRELUDE, _FOLLOW, f"printf 'BATCH %s %s\\n' {batch.nonce} {quote(batch.id)}"]
    # The batch may still be running its actions: then the operation has not started yet.
    lines += [f'while [ ! -d {op} ] && [ "$(head -n 1 {_RUN}/batch.lock 2>/dev/null)" = {quote(batch.id)} ] &&']
    lines += [f"  ! flock -n {_RUN}/batch.lock true; do sleep 0.2; done"]
    # The directory of the operation is created after all actions and handlers have succeeded.
    lines += [f"if [ -d {op} ]; then", *(f"say 'A {n} ok 0'" for n in range(works))]
    lines += [f"follow {op} {_turns(batch)}", "else", *(f"say 'A {n} skip'" for n in range(works))]
    lines += ["say 'O lost'", "failed=1", "fi"]
    if verify:
        mark = f"VERIFY_{batch.nonce}"
        lines += ["if [ -z \"$failed\" ]; then say 'V start'", f"sh -s <<'{mark}'\n{verify.rstrip()}\n{mark}"]
        lines += ["say 'V end'", "fi"]
    lines.append(f"printf 'BATCH-END %s %s\\n' {batch.nonce} \"$count\"")
    return "\n".join(lines) + "\n"


def operation_runner(batch: Batch) -> str:
    """run.sh: runs an operation independently of the connection, and writes `out` and `rc` to its directory."""
    files = batch.script.files if batch.script else ()
    secret = [f.path for f in files if f.sensitive and f.path.startswith("/run/")]
    removal = f"rm -f -- {' '.join(map(quote, secret))}\n" if secret else ""
    return (
        f"PATH={_PATH}; export PATH\nHOME=/root; export HOME\numask 022\ncd {_RUN}/{batch.id} || exit 1\n"
        "echo $$ >pid.new && mv pid.new pid\n"
        f"exec 9>>{_RUN}/batch.lock\n"
        f"if flock -w {scaled(60)} 9; then echo {quote(batch.id)} >{_RUN}/batch.lock\n"
        f"  timeout -k 10 {scaled(batch.deadline)} sh {_RUN}/{batch.id}/op.sh </dev/null >>out 2>&1 9>&-\n  rc=$?\n"
        "else echo 'the lock of this host was taken by another batch' >>out; rc=75; fi\n"
        f"{removal}rm -f op.sh\necho $rc >rc.new && mv rc.new rc\n"
    )


def _locking(batch: Batch) -> str:
    # Directories of killed batches may contain secrets. They are removed when no batch can be using them any more.
    return (
        f"exec 9>>{_RUN}/batch.lock\n"
        f"flock -n 9 || {{ printf 'BUSY %s %s\\n' {batch.nonce} \"$(head -n 1 {_RUN}/batch.lock)\"; exit 0; }}\n"
        f"echo {quote(batch.id)} >{_RUN}/batch.lock\n"
        f"find {_RUN} -maxdepth 1 -name 'b.??????' -mmin +120 -exec rm -rf {{}} +"
    )


def _answered(pieces: tuple[Piece, ...]) -> list[str]:
    return [f"  say '{_letter(p)} {p.number} ok 0'" for p in pieces]


def _letter(piece: Piece) -> str:
    return "A" if piece.kind == "action" else "H"


def _step(piece: Piece, pieces: tuple[Piece, ...]) -> str:
    number, action = piece.number, piece.action
    if piece.kind == "handler" and isinstance(action, Shell):
        done = f"handle {number} {quote(piece.pending)} {action.deadline}"
    elif isinstance(action, Shell):
        done = f"run A {number} {action.deadline}" + (" 7>&1" if action.reports else "")
    else:
        directory, name = posixpath.split(action.path)
        # `{}` is the staged file. Only the script knows its name, and passes it to the check as the first argument.
        check = action.check.replace("{}", '"$1"')
        where = [action.owner, action.group, directory.rstrip("/"), name, check]
        done = f"put {number} {action.mode:04o} {' '.join(quote(w) for w in where)}"
    marks = "".join(f" need {n} {quote(pieces[n].pending)};" for n in piece.notifies)
    after = f'; [ "$rc" -ne 0 ] || {{{marks} }}' if marks else ""
    return f'if [ -n "$failed" ]; then skip {_letter(piece)} {number}; else {done}{after}; fi'


def _start(batch: Batch, op: str) -> str:
    unit = f"mlops-infra-{batch.id}"
    detach = (
        f"if [ -d /run/systemd/system ] && command -v systemd-run >/dev/null 2>&1; then\n"
        f"  systemd-run --collect --quiet --unit={quote(unit)} --description={quote(batch.title or unit)} "
        f'--setenv={SCALE_VARIABLE}="$scale" /bin/sh {op}/run.sh </dev/null >"$d/log" 2>&1 9>&-\n'
        f"else setsid sh {op}/run.sh </dev/null >/dev/null 2>&1 9>&- & fi\n"
    )
    here = f"sh {op}/run.sh </dev/null >/dev/null 2>&1 9>&- &\n"
    # A query for the result may come at any moment: it finds the directory complete, or not at all.
    return (
        f'if [ -z "$failed" ]; then\n'
        f'mkdir {op}.new && cp "$d/op.sh" "$d/run.sh" {op}.new/ && : >{op}.new/out && mv -T {op}.new {op}\n'
        f"{detach if batch.detached else here}"
        f'[ "$?" -eq 0 ] || {{ cat "$d/log" >>{op}/out; rm -f {op}/op.sh; echo 71 >{op}/rc; }}\nfi'
    )


def _turns(batch: Batch) -> int:
    return (batch.deadline + _GRACE) * 5
