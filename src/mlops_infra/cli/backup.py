"""`backup etcd|list|show|verify|key`."""

from __future__ import annotations

import os
import stat
import sys
from contextlib import closing
from pathlib import Path

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.backup_copies import copies, copy, fetch, prune
from mlops_infra.cli.backup_drill import drill
from mlops_infra.cli.backup_resources import put_back, resources
from mlops_infra.cli.backup_restore import restore, unpack
from mlops_infra.cli.backup_schedule import schedule
from mlops_infra.cli.backup_volumes import restore_volume, volumes
from mlops_infra.cli.options import KEYS, AllHosts, options_of
from mlops_infra.errors import ExitCode, InfraError

app = typer.Typer(help="Encrypted backups of etcd, certificates, configuration and volumes.")
key = typer.Typer(help="The private key that decrypts backups.")
app.add_typer(key, name="key")


@app.command()
def etcd(
    ctx: typer.Context,
    source: str = typer.Option("", "--from", metavar="MASTER", help="Take the snapshot on this master."),
) -> int:
    """Back up etcd, certificates and configuration, encrypted.

    A snapshot is taken and verified by a trial restore. The bundle also holds certificates, keys, the configuration of
    all parts and cluster.yaml, but no persistent volumes (see `backup volumes`). Works while the API is down. Copies go
    to backup.copies of cluster.yaml.

    Exit 3: the bundle is good, but files of a load balancer are missing, or a copy failed.

    Example:  mlops-infra backup etcd
    """
    from mlops_infra.app.backup.create import back_up_etcd
    from mlops_infra.ui.backup import backup_shape, backup_text, steps_of
    from mlops_infra.ui.backup_copies import copy_results_shape, copy_results_text

    with flow.connected(options_of(ctx)) as (out, context, transport):
        done = back_up_etcd(context, transport, steps_of(out), source=source or None)
    texts = (backup_text(done.new, out.style), copy_results_text(done.copies, out.style))
    out.text("\n".join(filter(None, texts)))
    out.answer({**backup_shape(done.new), "copies": copy_results_shape(done.copies)})
    return done.exit_code


@app.command("list")
def list_(ctx: typer.Context, keys: list[Path] = KEYS) -> int:
    """List bundles, saved objects and backups of volumes.

    Newest first; their contents are not verified. Those of volumes are listed by a node. Exit 3: it could not.
    `mlops-infra ml dumps` lists the dumps of the ML database.
    """
    from mlops_infra.app.backup.listing import list_backups
    from mlops_infra.ui.backup import list_shape, list_text

    out, context = flow.unconnected(options_of(ctx))
    found = list_backups(context, keys)
    out.text(list_text(found, out.style))
    if context.cluster.dumps_ml_database:
        out.text("The masters also keep dumps of the ML database: mlops-infra ml dumps")
    if not context.cluster.backup.saves_volumes:
        out.answer(list_shape(found))
        return ExitCode.DONE
    from mlops_infra.app.platform import open_platform
    from mlops_infra.app.volumes.restic import Line, Restic, Snapshots
    from mlops_infra.ui.volumes import snapshots_shape, snapshots_text

    try:
        with open_platform(flow.request_of(options_of(ctx)), out.ask_secret) as platform:
            listed = Restic(platform).snapshots()
    except InfraError as error:
        listed = Snapshots((), (Line("", "failed", "", "", f"backups of volumes cannot be listed: {error.brief}"),))
    out.text(f"\n{snapshots_text(listed, out.style)}")
    out.answer({**list_shape(found), **snapshots_shape(listed)})
    return ExitCode.PARTLY if listed.failures else ExitCode.DONE


@app.command()
def show(
    ctx: typer.Context,
    bundle: str = typer.Argument("last", help="A path, a file name, or `last`."),
    keys: list[Path] = KEYS,
) -> None:
    """Show the manifest and the files of a bundle.

    Reads only the beginning of the bundle.
    """
    from mlops_infra.app.backup.bundle import read_manifest
    from mlops_infra.app.backup.chosen import bundle_named, identities_of
    from mlops_infra.ui.backup import manifest_shape, manifest_text

    out, context = flow.unconnected(options_of(ctx))
    path = bundle_named(context, bundle)
    manifest = read_manifest(path, identities_of(context, keys))
    out.text(manifest_text(str(path), manifest, out.style, files=True, verified=False))
    out.answer({"bundle": str(path), **manifest_shape(manifest)})


@app.command()
def verify(
    ctx: typer.Context,
    bundle: str = typer.Argument("last", help="A path, a file name, or `last`."),
    keys: list[Path] = KEYS,
    any_cluster: bool = typer.Option(False, "--any-cluster", help="Accept a bundle of another cluster."),
) -> None:
    """Read a whole bundle and compare every checksum.

    Also checks that the bundle is from this cluster. `last` is the newest one on this workstation; `backup drill` also
    finds the nightly ones. Exit 1: it is invalid; the reason is printed.
    """
    from mlops_infra.app.backup.bundle import identity_of
    from mlops_infra.app.backup.bundle import verify as verify_bundle
    from mlops_infra.app.backup.chosen import bundle_named, identities_of
    from mlops_infra.ui.backup import manifest_shape, manifest_text

    out, context = flow.unconnected(options_of(ctx))
    path = bundle_named(context, bundle)
    expected = None if any_cluster else identity_of(context.cluster, context.site)
    manifest = verify_bundle(path, identities_of(context, keys), expected)
    out.text(manifest_text(str(path), manifest, out.style, files=False, verified=True))
    if expected is not None and expected.ca_sha256 is None:
        out.aside("only the cluster's name was compared: there is no kubeconfig here (`mlops-infra kubeconfig`)")
    out.answer({"bundle": str(path), "ok": True, **manifest_shape(manifest, files=False)})


app.command(cls=AllHosts)(restore)
app.command()(unpack)
app.command()(volumes)
app.command("restore-volume", cls=AllHosts)(restore_volume)
app.command()(resources)
app.command("put-back")(put_back)
app.command()(copy)
app.command()(copies)
app.command()(fetch)
app.command()(prune)
app.command()(schedule)
app.command()(drill)


@key.command("path")
def key_path_(ctx: typer.Context) -> None:
    """Print the path of the private key, and the public key."""
    from mlops_infra.app.site.backup_keys import key_state
    from mlops_infra.ui.backup import key_shape, key_text

    out, context = flow.unconnected(options_of(ctx))
    state = key_state(context.cluster, context.site)
    out.text(key_text(state, out.style))
    out.answer(key_shape(state))


@key.command("export")
def key_export(
    ctx: typer.Context, file: Path | None = typer.Argument(None, help="The target; without it the key is printed.")
) -> None:
    """Copy the private key to FILE (0600), or print it.

    Keep the copy away from the backups and from this machine. A file on the key's own disk does not count as a second
    copy. The masters note any other export, so that `doctor` knows of it on all workstations.

    Examples:  mlops-infra backup key export /media/usb/mlops-key.txt  |  mlops-infra backup key export | lpr
    """
    from mlops_infra.app.site.backup_keys import export_key, key_state, note_copy
    from mlops_infra.app.site.key_copies import note_copy_on_masters
    from mlops_infra.app.site.ssh_targets import transport_of
    from mlops_infra.terminal.console import write
    from mlops_infra.ui.backup import key_shape

    out, context = flow.unconnected(options_of(ctx))
    secret = export_key(context.site, file)
    public = note_copy(context.site, file or _file_of_stdout())
    state = key_shape(key_state(context.cluster, context.site))
    if file is not None:
        out.text(f"written to {file}: this file decrypts all backups")
        out.answer({**state, "exported_to": str(file)})
    elif out.as_json:
        out.answer({**state, "private": secret.reveal()})
    else:
        write(sys.stdout, secret.reveal(), redact=str)
    if not public:
        out.aside(
            "this is no second copy, because it would be lost with this machine's disk. Export the key to a USB stick "
            "or a NAS, or print it for your password manager: mlops-infra backup key export"
        )
        return
    with closing(transport_of(context, out.ask_secret)) as transport:
        if not note_copy_on_masters(context, transport, public):
            out.aside("no master could note this copy, so `doctor` on other workstations does not know of it")


def _file_of_stdout() -> Path | None:
    """The file or device to which the shell has redirected standard output. None for a terminal or a pipe."""
    try:
        descriptor = sys.stdout.fileno()
    except OSError:
        return None
    mode = os.fstat(descriptor).st_mode
    if sys.stdout.isatty() or stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode):
        return None
    return Path(f"/dev/fd/{descriptor}")
