"""Passes outcomes from the client's threads to the futures of event loops."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, TypeVar

_Value = TypeVar("_Value")


class Handover:
    """Wakes a loop once for all outcomes that are ready.

    `asyncio.wrap_future` writes to the loop's socket for each outcome, which takes longer than a
    batched submit does.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._ready: dict[asyncio.AbstractEventLoop, list[tuple[asyncio.Future[Any], Any]]] = {}

    def wrap(self, source: Future[_Value]) -> asyncio.Future[_Value]:
        """Returns a future of the running loop that gets the outcome of `source`."""
        future: asyncio.Future[_Value] = asyncio.get_running_loop().create_future()

        def on_done(_: object) -> None:
            if not source.cancelled():
                self.settle(future, source.exception() or source.result())

        source.add_done_callback(on_done)
        return future

    def settle(self, future: asyncio.Future[Any], outcome: Any) -> None:
        """Gives the future its value or exception, unless it is cancelled. Any thread may call this."""
        loop = future.get_loop()
        with self._lock:
            if loop in self._ready:
                self._ready[loop].append((future, outcome))
                return
            self._ready = {other: ready for other, ready in self._ready.items() if not other.is_closed()}
            self._ready[loop] = [(future, outcome)]

        # A loop that was closed has no caller left who could get the outcome.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(self._deliver, loop)

    def _deliver(self, loop: asyncio.AbstractEventLoop) -> None:
        with self._lock:
            ready = self._ready.pop(loop)

        for future, outcome in ready:
            if future.cancelled():
                continue
            if isinstance(outcome, BaseException):
                future.set_exception(outcome)
            else:
                future.set_result(outcome)
