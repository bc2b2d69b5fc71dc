"""Each GPU of the platform with its holders and its load, as far as the grant may know them."""

from __future__ import annotations

import time
from dataclasses import dataclass, replace

from mlops_infra.client.base.session import ForbiddenError, Session
from mlops_infra.common.json_types import Json
from mlops_infra.kube.cards import Card, Holder, cards_of, holder_of
from mlops_infra.kube.objects import Object
from mlops_infra.pod.contract.formats import known_fields
from mlops_infra.pod.contract.load import FRESH_SECONDS
from mlops_infra.pod.contract.store_needs import UNFINISHED_PODS


@dataclass(frozen=True, slots=True)
class Cards:
    """The GPUs. Unless `has_all_holders`, one without a holder may be used by a pod that the grant cannot read."""

    cards: list[Card]
    has_all_holders: bool


def list_cards(session: Session, board: Json) -> Cards:
    """Returns what the queue's `board` has if that is recent, or else what the nodes and the readable pods tell."""
    if abs(time.time() - board.get("time", 0)) <= FRESH_SECONDS:
        cards = list(map(_published_card, board["cards"]))
        _name_own_holders(session, cards)
        return Cards(cards, has_all_holders=True)
    nodes = session.items("nodes", namespace="")
    has_all_holders = True
    try:
        pods = session.items("pods", namespace="", fieldSelector=UNFINISHED_PODS)
    except ForbiddenError:
        pods = session.items("pods", fieldSelector=UNFINISHED_PODS)
        has_all_holders = False
    return Cards(cards_of(map(Object, nodes), map(Object, pods), {}, {}, time.time()), has_all_holders)


def _name_own_holders(session: Session, cards: list[Card]) -> None:
    """Adds the runs and endpoints of this namespace, which are not published for all teams."""
    if not any(holder.team == session.namespace for card in cards for holder in card.holders):
        return
    own = {
        pod["metadata"]["uid"]: holder_of(Object(pod)) for pod in session.items("pods", fieldSelector=UNFINISHED_PODS)
    }
    for card in cards:
        card.holders = [replace(own.get(holder.pod, holder), is_borrowed=holder.is_borrowed) for holder in card.holders]


def _published_card(card: Json) -> Card:
    holders = [Holder(**known_fields(holder, Holder)) for holder in card["holders"]]
    return Card(**known_fields(card | {"holders": holders}, Card))
