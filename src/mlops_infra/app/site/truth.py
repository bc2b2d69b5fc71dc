"""One command's knowledge of the masters' record, and what follows from it for secrets and cluster.yaml."""

from __future__ import annotations

from collections.abc import Iterator

from mlops_infra.app.scope import Request
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.first_install import backup_decision_findings
from mlops_infra.app.site.generated import Generated, SecretGenerator, generated_for
from mlops_infra.app.site.guards import (
    format_findings,
    recipient_findings,
    secret_findings,
    unread_record_findings,
    value_findings,
)
from mlops_infra.app.site.record import Record
from mlops_infra.app.site.staleness import doubt_about, note_applied, noted_as_applied, stale_findings
from mlops_infra.engine.observation import Observation
from mlops_infra.model.site import Site
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["Truth"]


class Truth:
    """Shared by a platform and its copies. `record` is None until the masters were asked."""

    def __init__(self) -> None:
        self.record: Record | None = None
        self.has_compared = False
        self._inventors = {False: SecretGenerator(), True: SecretGenerator(stands_in=True)}
        self._edited_from = ""

    def generated(self, context: SiteContext, request: Request) -> Generated:
        generator = self._inventors[request.preview]
        return generated_for(context, self.record, generator, request.rotate, request.drop_recipient)

    def findings(self, context: SiteContext, request: Request, seen: Observation) -> Iterator[PreflightFinding]:
        if (record := self.record) is None:
            return
        yield from self.staleness(context.site, record, overwrite=request.overwrite)
        generated = self.generated(context, request)
        yield from value_findings(context, request, record, seen)
        yield from secret_findings(context, record, generated, seen)
        yield from recipient_findings(context.cluster, record, generated, request.drop_recipient)
        yield from backup_decision_findings(context.cluster, request, record, seen.api)

    def staleness(self, site: Site, record: Record, *, overwrite: bool) -> tuple[PreflightFinding, ...]:
        """What speaks against this release, or against cluster.yaml unless this command has edited it itself."""
        self.has_compared = True
        if refusals := (*format_findings(record.format), *unread_record_findings(record)):
            return refusals
        return () if record.config == self._edited_from else tuple(stale_findings(site, record, overwrite=overwrite))

    def before_edit(self, site: Site, record: Record) -> None:
        """If cluster.yaml is current, so is what the command makes of it: for this command and for the next."""
        if record.config and doubt_about(site, record) is None:
            self._edited_from = record.config
            if record.config not in noted_as_applied(site):
                note_applied(site, record.config)
