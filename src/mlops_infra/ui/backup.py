"""Text and JSON of backups, their keys and their verification."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.app.backup.bundle import Manifest
from mlops_infra.app.backup.create import NewBundle, StepTimer
from mlops_infra.app.backup.listing import BackupList
from mlops_infra.app.site.backup_keys import KeyState
from mlops_infra.common.sizes import size_text
from mlops_infra.terminal.console import Style, joined, table
from mlops_infra.terminal.errors import error_shape
from mlops_infra.ui.output import Output

__all__ = [
    "STEPS", "backup_shape", "backup_text", "key_shape", "key_text", "list_shape", "list_text",
    "manifest_shape", "manifest_text",  "steps_of", "versions_text",
]  # fmt: skip

STEPS = {
    "look": "choosing an etcd member",
    "snapshot": "taking the snapshot",
    "check": "checking it, and listing the keys of the cluster at its revision",
    "restore": "trial restore into a temporary etcd",
    "files": "certificates, configuration, versions",
    "fetch": "fetching and encrypting",
    "verify": "decrypting the bundle and comparing every file",
    "keys": "listing changes since the snapshot",
    "prepare": "preparing the hosts",
    "volumes": "restoring the volumes that are missing",
    "upload": "uploading the snapshot",
    "cluster": "restoring the cluster",
    "etcd": "restoring into a temporary etcd",
    "api": "starting a temporary API server for it",
    "objects": "listing the restored objects",
    "compare": "comparing them with the bundle",
    "up": "applying cluster.yaml",
    "smoke": "smoke test",
    "doctor": "checking the platform",
}


def backup_text(done: NewBundle, style: Style) -> str:
    """The result of `backup etcd`."""
    etcd = done.manifest.etcd
    lines = [
        f"{style.good('backup')}     {done.bundle}  {size_text(done.size)}",
        f"etcd       {etcd['live_keys']} keys at revision {etcd['revision']} from {done.host}, trial restore passed",
        f"time       {done.total:.1f} s ({', '.join(f'{name} {took:.1f}' for name, took in done.seconds.items())})",
    ]
    if not done.manifest.api:
        lines.append(f"{style.note('note:')} the API did not respond: two ConfigMaps of kubeadm are missing in it")
    if done.manifest.skipped:
        lines.append(f"{style.note('note:')} files left out (unreadable or odd names): {done.manifest.skipped}")
    lines += [f"{style.note('note:')} {note}" for note in done.notes]
    if done.missing:
        lines.append(f"{style.warn('missing:')} the files of {', '.join(done.missing)}, which did not respond")
    if done.removed:
        lines.append(f"removed    {len(done.removed)} old bundles: {', '.join(p.name for p in done.removed)}")
    lines.append("volumes    data in persistent volumes is not included")
    lines.append("logs       not included; the settings and passwords of a log store are")
    return "\n".join([*lines, key_text(done.key, style)])


def backup_shape(done: NewBundle) -> dict[str, Any]:
    return {
        "bundle": str(done.bundle),
        "size": done.size,
        "sha256": done.sha256,
        **manifest_shape(done.manifest, files=False),
        "seconds": done.total,
        "steps": dict(done.seconds),
        "missing": list(done.missing),
        "notes": list(done.notes),
        "removed": [str(p) for p in done.removed],
        "key": key_shape(done.key),
    }


def key_text(key: KeyState, style: Style) -> str:
    """Where the private key is, and whether it must be exported."""
    if key.public is None:
        return f"key        none yet: the first backup creates {key.path}"
    lines = [f"key        {key.path}  (public: {key.public})"]
    if key.others:
        lines.append(f"           {len(key.others)} more keys in cluster.yaml can open backups")
    if key.exported:
        lines.append(f"           exported at {key.exported}")
    if not key.is_safe:
        lines.append(
            f"{style.warn('no copy of the key:')} without this file the backups cannot be opened, and it is on the "
            "same disk. Copy it to another disk: mlops-infra backup key export FILE"
        )
    return "\n".join(lines)


def key_shape(key: KeyState) -> dict[str, Any]:
    return {
        "path": str(key.path),
        "public": key.public,
        "exported": key.exported,
        "recipients": list(key.others),
        "safe": key.is_safe,
    }


def list_text(found: BackupList, style: Style) -> str:
    if not found.bundles and not found.objects:
        return f"No backups in {found.directory} yet: `mlops-infra backup etcd` creates one."
    rows = [("BUNDLE", "CREATED (UTC)", "SIZE", "CLUSTER", "FROM", "KEYS", "REVISION", "")]
    for one in found.bundles:
        manifest = one.manifest
        stored = one.stored
        made = stored.created.strftime("%Y-%m-%d %H:%M:%S")
        etcd = manifest.etcd if manifest else {}
        rows.append(
            (
                stored.path.name, made, size_text(stored.size), manifest.cluster.name if manifest else stored.cluster,
                manifest.host if manifest else "", str(etcd.get("live_keys", "")), str(etcd.get("revision", "")),
                f"cannot be opened: {one.problem.brief.removeprefix(str(stored.path)).strip()}" if one.problem else "",
            )
        )  # fmt: skip
    lines = list(table(rows, style)) if found.bundles else []
    if found.objects:
        saved = [(o.path.name, f"{o.created:%Y-%m-%d %H:%M:%S}", size_text(o.size), o.cluster) for o in found.objects]
        lines += table([("OBJECTS", "CREATED (UTC)", "SIZE", "CLUSTER"), *saved], style)
    return "\n".join([f"in {found.directory}", *lines])


def list_shape(found: BackupList) -> dict[str, Any]:
    return {
        "directory": str(found.directory),
        "backups": [
            {
                "bundle": str(one.stored.path),
                "size": one.stored.size,
                "made": one.stored.created.isoformat(),
                **(manifest_shape(one.manifest, files=False) if one.manifest else {"cluster": one.stored.cluster}),
                **(error_shape(one.problem) if one.problem else {}),
            }
            for one in found.bundles
        ],
        "objects": [
            {"file": str(o.path), "size": o.size, "made": o.created.isoformat(), "cluster": o.cluster}
            for o in found.objects
        ],
    }


def versions_text(versions: Mapping[str, str]) -> str:
    """The output of `--version` of each program, without the module path and the commit of containerd."""
    words = {name: [w for w in text.split() if not w.startswith("github.com/")] for name, text in versions.items()}
    if words.get("kernel"):
        words["kernel"].insert(0, "Linux")
    if "containerd" in words:
        words["containerd"] = words["containerd"][:2]
    return ", ".join(" ".join(part) for part in words.values() if part)


def manifest_text(path: str, manifest: Manifest, style: Style, *, files: bool, verified: bool) -> str:
    etcd = manifest.etcd
    lines = [
        style.strong(path),
        f"cluster    {manifest.cluster.name}  (CA sha256 {manifest.cluster.ca_sha256})",
        f"created    {manifest.created} on {manifest.host} by {manifest.tool}",
        f"etcd       {etcd['version']}: {etcd['live_keys']} keys at revision {etcd['revision']}, hash {etcd['hash']}, "
        f"{size_text(int(etcd['size']))}, trial restore {'passed' if etcd['trial_restore'] else 'skipped'}",
        f"versions   {versions_text(manifest.versions)}",
        f"files      {len(manifest.files)}, {size_text(sum(size for size, _ in manifest.files.values()))}",
    ]
    if files:
        lines += [f"  {size:>10}  {name}" for name, (size, _) in sorted(manifest.files.items())]
    ok = style.good("verified: all files are unchanged")
    return joined([*lines, ok if verified else "not verified (mlops-infra backup verify)"])


def manifest_shape(manifest: Manifest, *, files: bool = True) -> dict[str, Any]:
    shape: dict[str, Any] = {
        "cluster": manifest.cluster.name,
        "ca_sha256": manifest.cluster.ca_sha256,
        "host": manifest.host,
        "created": manifest.created,
        "tool": manifest.tool,
        "etcd": dict(manifest.etcd),
        "versions": dict(manifest.versions),
        "api": manifest.api,
        "skipped": manifest.skipped,
    }
    if files:
        shape["files"] = [
            {"path": name, "size": size, "sha256": digest} for name, (size, digest) in sorted(manifest.files.items())
        ]
    return shape


def steps_of(out: Output) -> StepTimer:
    """Prints each step as it starts."""
    return StepTimer(lambda step: out.aside(f"{out.style.dim('·')} {STEPS.get(step, step)}"))
