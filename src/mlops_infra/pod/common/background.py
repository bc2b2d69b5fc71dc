"""Work that a program repeats for as long as its pod runs."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable


def repeat_in_background(
    work: Callable[[], None], report: Callable[[str], None], *, seconds: float, seconds_after_failure: float
) -> None:
    """Starts a thread that calls `work` for ever, with pauses. A failure that stays the same is reported once."""

    def loop() -> None:
        last_failure = ""
        while True:
            try:
                work()
            except Exception as error:  # One odd answer must not end the thread.
                if repr(error) != last_failure:
                    last_failure = repr(error)
                    report(last_failure)
                time.sleep(seconds_after_failure)
            else:
                last_failure = ""
                time.sleep(seconds)

    threading.Thread(target=loop, daemon=True).start()
