"""The part of the object store that one team leaves for the others. The keeper and MLflow's server both enforce it."""

from collections.abc import Mapping


def kept_from(team: str, used: Mapping[str, int], free: int, reserve: int) -> int:
    """Returns how many of the store's free bytes this team may not take. `used` has the bytes of each team.

    The reserve is open to a team until it has an equal share, so one team alone cannot stop the saves of another.
    """
    equal_share = (sum(used.values()) + free) // len(used)
    below_share = max(equal_share - used[team], 0)
    return max(min(reserve, free - below_share), 0)
