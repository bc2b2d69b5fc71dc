"""`mlops-infra init`."""

from __future__ import annotations

import sys
from pathlib import Path

import typer

from mlops_infra.app.init.ansible.convert import convert
from mlops_infra.app.init.ansible.inventory import read_inventory
from mlops_infra.app.init.answers import NOWHERE, Answers, BackupChoice, NewHost, parse_host
from mlops_infra.app.init.backup_destination import parse_destination, prepare_destination
from mlops_infra.app.init.existing.login import Login
from mlops_infra.app.init.new_config import refuse_existing, write_cluster_file
from mlops_infra.app.init.option_values import refuse_invalid, refuse_unfit_ranges
from mlops_infra.cli.init_questions import ask_destination, ask_hosts, ask_name, ask_optional, parse_size
from mlops_infra.cli.options import Options, options_of
from mlops_infra.errors import UsageError
from mlops_infra.model.loading.problem import ConfigProblems, Problem
from mlops_infra.terminal.console import write
from mlops_infra.ui.config import show_json, show_warnings, show_written

__all__ = ["init"]

HOST = "NAME=ADDRESS"


def init(  # noqa: PLR0917 - Typer reads options from parameters
    ctx: typer.Context,
    name: str = typer.Option("", "--name", help="The cluster's name."),
    user: str = typer.Option("", "--user", help="The user that SSH logs in as."),
    port: int | None = typer.Option(None, "--port", help="The port that sshd listens on; default: 22."),
    identity: str = typer.Option("", "--identity", metavar="FILE", help="The private key; default: the agent."),
    lb: list[str] = typer.Option([], "--lb", metavar=HOST, help="A load balancer (repeatable)."),
    master: list[str] = typer.Option([], "--master", metavar=HOST, help="A master (repeatable)."),
    worker: list[str] = typer.Option([], "--worker", metavar=HOST, help="A worker (repeatable)."),
    external_lb: str = typer.Option(
        "", "--external-lb", metavar="ADDRESS", help="The address of an external load balancer."
    ),
    endpoint: str = typer.Option("", "--endpoint", metavar="NAME", help="The DNS name or address of the API."),
    pool: str = typer.Option("", "--pool", metavar="FIRST-LAST", help="Addresses for MetalLB."),
    pod_cidr: str | None = typer.Option(
        None, "--pod-cidr", metavar="NETWORK", help="Addresses of pods; default: 10.244.0.0/16."
    ),
    service_cidr: str | None = typer.Option(
        None, "--service-cidr", metavar="NETWORK", help="Addresses of Services; default: 10.96.0.0/16."
    ),
    kubernetes: str = typer.Option("", "--kubernetes", metavar="VERSION", help="The Kubernetes version."),
    ml: str = typer.Option("", "--ml", metavar="DOMAIN", help="Add MLflow, S3, a registry and a queue at this domain."),
    gpu: list[str] = typer.Option([], "--gpu", metavar="HOST", help="A node with NVIDIA GPUs (repeatable)."),
    store_size: str = typer.Option(
        "", "--store-size", metavar="SIZE", help="With --ml: the size of the object store, such as 2Ti; default: 100Gi."
    ),
    backup_to: str | None = typer.Option(
        None,
        "--backup-to",
        metavar="WHERE",
        help="The destination of backups: /FOLDER on another disk or a mounted NAS, USER@HOST:/FOLDER, "
        "https://HOST/BUCKET or s3://BUCKET. A region or a host key may follow after a space; "
        "without a host key, `init` connects to HOST to read it. "
        "--ml needs this option; for a trial, write `nowhere`.",
    ),
    from_ansible: Path | None = typer.Option(None, "--from-ansible", metavar="FILE", help="An Ansible inventory."),
    from_cluster: str = typer.Option(
        "", "--from-cluster", metavar="ADDRESS", help="A master of a cluster that kubeadm has set up."
    ),
    fingerprint: list[str] = typer.Option(
        [], "--fingerprint", metavar="SHA256:...", help="With --from-cluster: a host key that you know."
    ),
    force: bool = typer.Option(False, "--force", help="Overwrite an existing file."),
) -> None:
    """Write a commented cluster.yaml.

    From options, from an Ansible inventory, from a running cluster, or from questions at the terminal.

    Examples:  mlops-infra init  |  mlops-infra init --from-ansible hosts.ini --name mlops  |
    mlops-infra init --user ubuntu --master gpu-1=10.0.0.3 --gpu gpu-1 --ml ml.example.com --backup-to /mnt/nas/ml  |
    mlops-infra init --from-cluster 10.0.0.3 --user ubuntu  |
    mlops-infra init --name mlops --user ubuntu --lb lb-1=10.0.0.2 --master m1=10.0.0.3 --worker w1=10.0.0.4
    """
    options = options_of(ctx)
    may_ask = sys.stdin.isatty() and not options.yes
    ignored: list[str] = []
    will_ask = not (master or from_cluster or from_ansible)
    size = _store_size(store_size, may_have_ml=bool(ml) or will_ask)
    values = {
        "--name": name,
        "--user": user,
        "--port": port,
        "--external-lb": external_lb,
        "--endpoint": endpoint,
        "--kubernetes": kubernetes,
        "--ml": ml.strip(),
    }
    refuse_invalid(
        values,
        ranges={"--pod-cidr": pod_cidr, "--service-cidr": service_cidr},
        hosts={"lb": lb, "master": master, "worker": worker},
        pool=pool,
    )
    destination = _destination(backup_to, is_adopting=bool(from_cluster))
    if from_cluster:
        hosts = {"--from-ansible": from_ansible, "--lb": lb, "--master": master, "--worker": worker}
        _refuse_beside("--from-cluster", {**hosts, "--external-lb": external_lb, "--pool": pool})
        _refuse_changes(has_ml=bool(ml or gpu), has_ranges=bool(pod_cidr or service_cidr))
        if not user and not may_ask:
            raise UsageError("SSH needs a user", remedy="--user NAME")
        refuse_existing(options.config, force=force)
        login = Login(from_cluster, user or _ask_user(), port or 22, identity, fingerprint)
        answers, notes = _from_cluster(options, login)
        answers.name = name or answers.name
        show_warnings(notes)
    elif from_ansible is not None:
        _refuse_beside("--from-ansible", {"--port": port, "--lb": lb, "--master": master, "--worker": worker})
        if from_ansible.resolve() == options.config.resolve():
            raise UsageError(
                f"{from_ansible} is also the file to write", remedy="write another file with --config FILE"
            )
        inventory = read_inventory(from_ansible)
        show_warnings(inventory.notes)
        converted = convert(inventory, name, user)
        answers, ignored = converted.answers, converted.ignored
        show_warnings(converted.notes)
        if not answers.user and may_ask:
            answers.user = _ask_user()
    else:
        if may_ask:
            refuse_existing(options.config, force=force)
        answers = _from_options(name, user, lb, master, worker, may_ask=may_ask)
        answers.port = port or answers.port
    answers.identity = identity or answers.identity
    answers.lb_settings = {"external": external_lb} if external_lb else answers.lb_settings
    answers.endpoint, answers.kubernetes = endpoint or answers.endpoint, kubernetes or answers.kubernetes
    answers.pool, answers.ml, answers.gpus = pool or answers.pool, ml.strip() or None, gpu
    answers.pod_cidr = pod_cidr
    answers.service_cidr = service_cidr
    answers.store_size = size
    answers.backup_to = destination
    refuse_existing(options.config, force=force)
    if will_ask:
        ask_optional(answers)
    elif may_ask and sys.stdout.isatty() and not (destination or from_cluster or options.json):
        # A program that captures the output would wait for the answer to a question that nobody sees.
        answers.backup_to = ask_destination(is_required=bool(answers.ml))
    _write(options, answers, ignored, force=force, is_adopting=bool(from_cluster))


def _write(options: Options, answers: Answers, ignored: list[str], *, force: bool, is_adopting: bool) -> None:
    refuse_unfit_ranges(answers, options.config)
    if answers.ml and answers.backup_to is None:
        raise UsageError(
            "--ml needs --backup-to",
            cause="Without a destination for backups, results, models and images are lost with their disk.",
            remedy="add --backup-to with /FOLDER on another disk or a NAS, USER@HOST:/FOLDER, https://HOST/BUCKET or "
            f"s3://BUCKET; or, for a trial, --backup-to {NOWHERE}",
        )
    steps = prepare_destination(answers.backup_to, options.config) if isinstance(answers.backup_to, dict) else []
    try:
        warnings = write_cluster_file(options.config, answers, force=force)
    except ConfigProblems:
        # The file is written all the same.
        _show_steps(steps)
        raise
    if options.json:
        show_warnings(warnings)
        show_json({"written": str(options.config), "ignored": ignored})
    else:
        show_written(str(options.config), warnings, is_adopting=is_adopting)
    _show_steps(steps)


def _show_steps(steps: list[str]) -> None:
    write(sys.stderr, "".join(f"{step}\n" for step in steps))


def _destination(given: str | None, *, is_adopting: bool) -> BackupChoice | None:
    """The value of --backup-to. Raises UsageError."""
    if given is None:
        return None
    if is_adopting:
        raise UsageError("--from-cluster writes only what runs", remedy="add `backup` after the adoption")
    try:
        return parse_destination(given)
    except ValueError as error:
        raise UsageError(f"--backup-to: {error}") from None


def _store_size(given: str, *, may_have_ml: bool) -> str | None:
    """The value of --store-size. Raises UsageError."""
    if not given:
        return None
    if not may_have_ml:
        raise UsageError("--store-size needs the ML services", remedy="add --ml DOMAIN")
    try:
        return parse_size(given)
    except ValueError as error:
        raise UsageError(f"--store-size: {error}") from None


def _from_cluster(options: Options, login: Login) -> tuple[Answers, list[Problem]]:
    from mlops_infra.app.init.existing.convert import convert as convert_cluster
    from mlops_infra.app.init.existing.read import read_cluster
    from mlops_infra.app.trust import HostKeys
    from mlops_infra.cli.flow import terminal_of
    from mlops_infra.lab.enter import enter_lab_network
    from mlops_infra.model.site import Site
    from mlops_infra.ui.hosts import keys_text
    from mlops_infra.ui.terminal import as_note

    if options.lab:
        enter_lab_network()
    terminal = terminal_of(options, {HostKeys: as_note(lambda found, style: keys_text(found.keys, style))})
    return convert_cluster(read_cluster(Site(options.config.absolute(), options.lab), login, terminal), login)


def _refuse_changes(*, has_ml: bool, has_ranges: bool) -> None:
    """Refuses options that would make the file differ from the cluster that is adopted."""
    if has_ml:
        raise UsageError("--from-cluster writes only what runs", remedy="add `ml` and `gpu` after the adoption")
    if has_ranges:
        raise UsageError("a running cluster keeps its ranges", remedy="leave out --pod-cidr and --service-cidr")


def _refuse_beside(source: str, given: dict[str, object]) -> None:
    """The source names hosts and ports; two answers to one question would leave one of them out."""
    named = [option for option, value in given.items() if value]
    if named:
        raise UsageError(
            f"{source} cannot be combined with {' and '.join(named)}: both name hosts and ports",
            remedy="change the file once it is written",
        )


def _from_options(
    name: str, user: str, lb: list[str], master: list[str], worker: list[str], *, may_ask: bool
) -> Answers:
    if not master and not may_ask:
        raise UsageError(
            "a cluster needs a master",
            remedy="--master NAME=ADDRESS, or --from-ansible FILE, or a terminal for questions",
        )
    if not user and not may_ask:
        raise UsageError("SSH needs a user", remedy="--user NAME")
    if not master:
        name = name or ask_name()
        user = user or _ask_user()
        lb = lb or ask_hosts("Load balancers (none is needed with one master)")
        while not master:
            master = ask_hosts("Masters")
        worker = worker or ask_hosts("Workers")
    user = user or _ask_user()
    return Answers(
        name=name or "mlops",
        user=user,
        lb=_hosts(lb, "lb"),
        masters=_hosts(master, "master"),
        workers=_hosts(worker, "worker"),
    )


def _ask_user() -> str:
    said: str = typer.prompt("User that SSH logs in as", default="ubuntu")
    return said


def _hosts(given: list[str], role: str) -> list[NewHost]:
    return [parse_host(text, role, number) for number, text in enumerate(given, 1)]
