"""Asks both versions the same requests, and judges the new one by its answers. No text of it shows a body."""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Sequence
from dataclasses import dataclass, field

from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.endpoints import LONGEST_WAIT
from mlops_infra.pod.serving.answer_rows import Pair, paired_rows
from mlops_infra.pod.serving.differences import Differences, Repetitions, compare
from mlops_infra.pod.serving.exchange import Answer, Request
from mlops_infra.pod.serving.sample import json_in

Ask = Callable[[Request, float], Answer]
"""Sends a request to a version, which has so many seconds for it. Raises RequestError if no replica can be asked."""

_SECONDS_FOR_SERVED = 60
_SECONDS_FOR_NEW = 240
_SHORTEST_PATIENCE = 30
_SLOWER = 5
_TRIES = 3
_PAUSE = 2
_SAY_NOTHING = (0, 429, 503)
"""The statuses of a program that is silent or overloaded, which may pass."""
_FEWEST_REPETITIONS = 20
"""A few answers of a random model may well repeat themselves once."""
_ROUNDS_IN_DOUBT = 5
"""With each round a random model changes more of its rows, and rounding only the same few."""

_ERROR_EVENT = re.compile(
    rb'(?m)^(event: ?error\s*$|data: ?\{ ?("error": ?(\{ ?"|"[^"])|"type": ?"error"))'
    rb'|^data:.*("type": ?"response\.failed"|"finish_reason": ?"error")'
)
"""What the gateway counts as a failed stream."""
_WITHOUT_VALUES = (
    re.compile(r"^(The (?:column|input) (?:'|\d).{0,200}? has an? .{1,300})\.$"),
    re.compile(r"^The model has failed: (\w{1,60}):"),
    re.compile(r"(?s).*Error: (Model is missing inputs \['[\w ,'.-]{1,200}\])"),
)
"""The parts of the model server's errors that come from the model's signature or code, and not from the request."""


def is_success(answer: Answer) -> bool:
    return 0 < answer.status < 400 and not _ERROR_EVENT.search(answer.body)


def is_refusal(answer: Answer) -> bool:
    return 400 <= answer.status < 500 and answer.status not in _SAY_NOTHING


def _is_failure(answer: Answer) -> bool:
    return not is_success(answer) and not is_refusal(answer)


@dataclass
class Baseline:
    """What the served version has answered. A request is missing there if that could not be asked, or was silent."""

    requests: Sequence[Request] = ()
    answers: dict[Request, Answer] = field(default_factory=dict)
    compared: list[Request] = field(default_factory=list)
    """The answered requests whose predictions are compared."""
    unsteady: set[str] = field(default_factory=set)
    """The fields of its predictions that change by themselves."""

    @property
    def required(self) -> list[Request]:
        """What the new version has to answer. Without the served one's answer, callers' requests may be outdated."""
        return [
            request
            for request in self.requests
            if (is_success(self.answers[request]) if request in self.answers else request.origin)
        ]

    @property
    def unanswered(self) -> list[Request]:
        """The requests that it has refused, or failed on."""
        return [request for request, answer in self.answers.items() if not is_success(answer)]


def ask_served(requests: Sequence[Request], ask: Ask, *, comparable: Collection[Request]) -> Baseline:
    baseline = Baseline(requests, _answers_in_time(requests, ask))
    baseline.compared = [
        request for request, answer in baseline.answers.items() if is_success(answer) and request in comparable
    ]
    if baseline.compared:
        baseline.unsteady = _unsteady_fields(baseline, ask)
    return baseline


def _unsteady_fields(baseline: Baseline, ask: Ask) -> set[str]:
    repetitions = Repetitions()
    end = time.monotonic() + _SECONDS_FOR_SERVED
    fewest_rounds = max(_FEWEST_REPETITIONS // len(baseline.compared), 1)
    for rounds in range(1, max(fewest_rounds, _ROUNDS_IN_DOUBT) + 1):
        repetitions.add(_pairs(baseline, _answers_in_time(baseline.compared, ask)))
        if time.monotonic() > end or (rounds >= fewest_rounds and not repetitions.has_moved):
            break
    return repetitions.unsteady_fields()


def _answers_in_time(requests: Sequence[Request], ask: Ask) -> dict[Request, Answer]:
    answers = {}
    end = time.monotonic() + _SECONDS_FOR_SERVED
    for request in requests:
        if time.monotonic() > end:
            break
        try:
            answer = ask(request, _SECONDS_FOR_SERVED)
        except RequestError:
            break
        if answer.status not in _SAY_NOTHING:
            answers[request] = answer
    return answers


def _pairs(baseline: Baseline, answers: dict[Request, Answer]) -> dict[Hashable, Pair]:
    """Returns the pairs of rows, by their request and their place in its answer."""
    pairs: dict[Hashable, Pair] = {}
    for request in baseline.compared:
        if request in answers and is_success(answers[request]):
            for place, pair in enumerate(paired_rows(baseline.answers[request].body, answers[request].body)):
                pairs[request, place] = pair
    return pairs


@dataclass(frozen=True)
class Verdict:
    baseline: Baseline
    answers: dict[Request, Answer]
    """Those of the new version."""
    is_model: bool

    @property
    def answered(self) -> int:
        return sum(map(is_success, self.answers.values()))

    @property
    def may_be_outage(self) -> bool:
        """Whether all its failures may pass by themselves. Hanging where the served version answers is none."""
        failed = {request: answer.status for request, answer in self.answers.items() if _is_failure(answer)}
        hangs = any(not status and request in self.baseline.answers for request, status in failed.items())
        return not hangs and all(status in _SAY_NOTHING for status in failed.values())

    def failures(self) -> str:
        return self._describe("fails on", _is_failure)

    def refusals(self) -> str:
        return self._describe("refuses", is_refusal)

    def differences(self) -> Differences:
        return compare(_pairs(self.baseline, self.answers).values(), self.baseline.unsteady)

    def _describe(self, verb: str, is_bad: Callable[[Answer], bool]) -> str:
        bad = [request for request, answer in self.answers.items() if is_bad(answer)]
        if not bad:
            return ""
        first = bad[0].origin or "a caller's request"
        causes = Counter(self._cause_of(self.answers[request]) for request in bad)
        text = f"it {verb} {len(bad)} of {len(self.answers)} replayed requests"
        if all(request in self.baseline.answers for request in bad):
            text += " that the served version answers"
        return f"{text}, such as {first} ({'; '.join(cause for cause, _ in causes.most_common(3))})"

    def _cause_of(self, answer: Answer) -> str:
        if not answer.status:
            return "no whole answer in time"
        if answer.status < 400:
            return "a stream with an error event"
        content = json_in(answer.body)
        if self.is_model and isinstance(content, dict):
            for pattern in _WITHOUT_VALUES:
                if safe := pattern.match(str(content.get("error"))):
                    return f"{answer.status}: {safe[1]}"
        return f"status {answer.status}"


def ask_new(baseline: Baseline, ask: Ask, *, is_model: bool, allows_slower: bool) -> Verdict:
    """Only a request that goes wrong repeatedly counts against the new version. Raises RequestError."""
    answers = {}
    end = time.monotonic() + (LONGEST_WAIT if allows_slower else _SECONDS_FOR_NEW)
    for request in baseline.required:
        patience: float = LONGEST_WAIT
        if request in baseline.answers and not allows_slower:
            patience = max(_SLOWER * baseline.answers[request].seconds, _SHORTEST_PATIENCE)
        for _ in range(_TRIES):
            answers[request] = ask(request, patience)
            if is_success(answers[request]) or time.monotonic() > end:
                break
            if answers[request].status in _SAY_NOTHING:
                time.sleep(_PAUSE)
        if time.monotonic() > end:
            break
    return Verdict(baseline, answers, is_model)
