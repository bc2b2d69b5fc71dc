"""A copy of a list of Kubernetes objects, which a watch keeps up to date."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable
from typing import Generic, TypeVar
from urllib.parse import urlencode

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import unavailable

_Kept = TypeVar("_Kept")
_LISTED_EVERY = 120
"""The most seconds for which an event that no watch has delivered stays unnoticed."""
_WATCH_SECONDS = 10
"""The API ends each watch after these, so a connection that has died silently is noticed soon."""
_PAGE = 250
_PAUSE_AFTER_FAILURE = 1
_FIRST_LIST_SECONDS = 30


class Informer(Generic[_Kept]):
    """What `keep` makes of each object at `path` that the `selectors` match. It returns None for one of no interest.

    The copy lags behind the API. Before the absence of an object ends anything, read that object itself.
    """

    def __init__(self, api: Api, path: str, keep: Callable[[Json], _Kept | None], **selectors: str) -> None:
        self._api = api
        self._path = path
        self._keep = keep
        self._selectors = selectors
        self._kept: dict[str, _Kept] = {}
        self._version = ""
        """Where the next watch begins. It is empty if the objects have to be listed first."""
        self._next_list = 0.0
        self._failure = "they have not been listed yet"
        self._lock = threading.Lock()
        self._has_tried = threading.Event()
        self._has_changed = threading.Event()
        self._is_stopped = threading.Event()

    def start(self) -> None:
        threading.Thread(target=self._follow, daemon=True).start()

    def stop(self) -> None:
        self._is_stopped.set()

    def current(self) -> list[_Kept]:
        """Returns the copy, which must not be changed. Raises RequestError while it is not being kept up to date."""
        self._has_tried.wait(_FIRST_LIST_SECONDS)
        with self._lock:
            self._has_changed.clear()
            if self._failure:
                raise unavailable(f"the objects of {self._path} are not known: {self._failure}")
            return list(self._kept.values())

    def wait(self, seconds: float) -> bool:
        """Returns whether the copy has changed since the last `current`, as soon as it has, or after these seconds."""
        return self._has_changed.wait(seconds)

    def advance(self) -> None:
        """Lists the objects if that is due, and otherwise follows one watch to its end."""
        try:
            if self._version and time.monotonic() < self._next_list:
                self._watch()
            else:
                self._list()
        except Exception as error:  # `current` reports it, and the next list repairs whatever was missed.
            self._failure = repr(error)
            self._version = ""
        self._has_tried.set()

    def _follow(self) -> None:
        while not self._is_stopped.wait(_PAUSE_AFTER_FAILURE if self._has_tried.is_set() and self._failure else 0):
            self.advance()

    def _url(self, query: Json) -> str:
        return f"{self._path}?{urlencode(self._selectors | query)}"

    def _list(self) -> None:
        listed = {}
        query: Json = {"limit": _PAGE}
        while True:
            page = self._api.call("GET", self._url(query))
            for item in page["items"]:
                if (kept := self._keep(item)) is not None:
                    listed[item["metadata"]["uid"]] = kept
            if not page["metadata"].get("continue"):
                break
            query["continue"] = page["metadata"]["continue"]
        with self._lock:
            self._kept = listed
            self._failure = ""
            self._has_changed.set()
        self._version = page["metadata"]["resourceVersion"]
        self._next_list = time.monotonic() + _LISTED_EVERY

    def _watch(self) -> None:
        query = {
            "watch": 1,
            "allowWatchBookmarks": 1,
            "resourceVersion": self._version,
            "timeoutSeconds": _WATCH_SECONDS,
        }
        with self._api.stream(self._url(query), _WATCH_SECONDS + 5) as lines:
            for line in lines:
                event = json.loads(line)
                if event["type"] == "ERROR":
                    raise OSError(event["object"]["message"])
                if event["type"] != "BOOKMARK":
                    self._note(event)
                self._version = event["object"]["metadata"]["resourceVersion"]

    def _note(self, event: Json) -> None:
        uid = event["object"]["metadata"]["uid"]
        kept = None if event["type"] == "DELETED" else self._keep(event["object"])
        with self._lock:
            if kept == self._kept.get(uid):
                return
            if kept is None:
                del self._kept[uid]
            else:
                self._kept[uid] = kept
            self._has_changed.set()
