"""Decides which of the stores are filled from the dump when they are set up."""

import sys

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api

RESTORE_VOLUME = "mlops-infra backup restore-volume mlops-ml/dump && mlops-infra ml restore"


def steps_for(state: dict[str, str], *, is_restoring: bool) -> list[str]:
    """Returns the commands of dump.sh to run. Raises ValueError if the stores must not be used as they are.

    `state` is what `dump.sh state` prints. `dump` is complete, incomplete or empty. Each store is `used`, `unmarked`
    (it has data, and no backup has seen it), `loading` or `empty`; `NAME-dump` is yes if the dump has a part for it.
    """
    stores = [name for name in ("database", "objects") if name in state]
    known = stores and all(state[name] in ("used", "unmarked", "loading", "empty") for name in stores)
    if not known or state.get("dump") not in ("complete", "incomplete", "empty"):
        raise ValueError(f"the state of the ML stores is unknown: {state}")
    new = [name for name in stores if state[name] in ("loading", "empty")]
    wanted = [name for name in new if state[f"{name}-dump"] == "yes"]
    needs_dump = wanted or (new and is_restoring)
    if needs_dump and state["dump"] != "complete":
        raise ValueError(
            f"the ML stores are empty, and the dump that should fill them is {state['dump']}. "
            f"Get it from a backup: {RESTORE_VOLUME}. To start without data: kubectl delete namespace mlops-ml"
        )
    # A dump that somebody has put back stays protected while all stores are in use.
    is_settled = not is_restoring and all(state[name] == "used" for name in stores)
    if is_settled:
        return []
    return [*(f"load-{name}" for name in wanted), "use"]


def steps(_: Api, __: Json, restore: str, *state: str) -> None:
    """Prints the commands. `restore` is `yes` after the stores were deleted. `state` has words `NAME=VALUE`."""
    try:
        print(*steps_for(dict(word.split("=", 1) for word in state), is_restoring=restore == "yes"))
    except ValueError as error:
        sys.exit(str(error))
