"""The part of `up` that concerns the shared folder on hosts, without Kubernetes. Prints what was planned and failed."""

import json
import sys
from pathlib import Path

from mlops_infra.addons.shared.addon import ADDON
from mlops_infra.app.platform import Request, open_platform
from mlops_infra.core import Phase, Step
from mlops_infra.phases.passes.stale_files import with_removals
from mlops_infra.phases.passes.waits import waits_last

if __name__ == "__main__":
    with open_platform(Request(Path(sys.argv[1]))) as platform:
        cluster = platform.cluster
        hosts = Phase("hosts", "Hosts", tuple(Step("hosts", host.name) for host in cluster.nodes))
        own = (phase(cluster, None) for phase in ADDON.host_phases())
        proposal = platform.plan_only(with_removals(waits_last((hosts, *own))))
        assert not proposal.plan.problems, proposal.plan.problems
        planned = [change.reason for step in proposal.plan.steps for change in step.changes]
        failed = "".join(step.brief + step.details for step in proposal.engine.apply().results)
        json.dump({"planned": planned, "failed": failed}, sys.stdout)
