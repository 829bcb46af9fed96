"""Keeps the requests of a wait set moving when a manager behind a load balancer hangs.

A poll that has reached a frozen manager is as silent as a poll without results. So the client sends a
copy of a silent request, which the balancer passes to another manager. The leader ends the previous poll
of a set when the next one arrives, and that empty response confirms the newest copy.

src/client/overlap.ts has the same rules, and explains them. Here, each open copy takes a thread.
"""

from __future__ import annotations

import queue
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

_FIRST_COPY_SECONDS = 0.4
_RENEW_SECONDS = 5.0
_MAX_EARLY_COPIES = 5
_MAX_OPEN_COPIES = 3


class Copy:
    """One request in a thread of its own, which another thread can abort."""

    def __init__(self, send: Callable[[Copy], Any], outcomes: queue.Queue[tuple[Copy, Any]]) -> None:
        self._lock = threading.Lock()
        self._socket: socket.socket | None = None
        self._is_aborted = False

        def run() -> None:
            try:
                outcomes.put((self, send(self)))
            except Exception as error:
                outcomes.put((self, error))

        threading.Thread(target=run, name="quorate-waits", daemon=True).start()

    @contextmanager
    def using(self, sock: socket.socket) -> Iterator[None]:
        """An abort interrupts this block. It never touches a connection that is back in the pool."""
        with self._lock:
            if self._is_aborted:
                raise ConnectionAbortedError
            self._socket = sock
        try:
            yield
        finally:
            with self._lock:
                self._socket = None
        if self._is_aborted:
            raise ConnectionAbortedError

    def abort(self) -> None:
        with self._lock, suppress(OSError):
            self._is_aborted = True
            if self._socket is not None:
                # The method of a TLS socket would remove the state that the reading thread is using.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)


class Overlap:
    """Threads may share it. A race for the budget costs one copy at most."""

    def __init__(self) -> None:
        self._budget_full_at = 0.0

    def call(
        self, send: Callable[[Copy], Any], held_until: float | None, is_wanted: Callable[[], bool]
    ) -> Any:
        """Returns the first response that is more than a confirmation, or raises the first error.

        `held_until` is when the leader will end the poll, or None if it responds at once.
        """
        outcomes: queue.Queue[tuple[Copy, Any]] = queue.Queue()
        copies = [Copy(send, outcomes)]
        unconfirmed, changed_at, delay = 1, time.monotonic(), _FIRST_COPY_SECONDS
        try:
            while True:
                try:
                    copy, outcome = outcomes.get(timeout=max(0, changed_at + delay - time.monotonic()))
                except queue.Empty:
                    if not is_wanted():
                        changed_at = time.monotonic()
                    elif delay < _RENEW_SECONDS and not self._take_early_copy():
                        delay = _RENEW_SECONDS
                    else:
                        # The oldest copy stays, because it may be receiving large results over a slow link.
                        if len(copies) == _MAX_OPEN_COPIES:
                            copies.pop(1).abort()
                        copies.append(Copy(send, outcomes))
                        delay = min(_RENEW_SECONDS, _FIRST_COPY_SECONDS * 2 ** max(0, unconfirmed - 1))
                        unconfirmed, changed_at = unconfirmed + 1, time.monotonic()
                    continue
                if copy not in copies:
                    continue
                while (overtaken := copies.pop(0)) is not copy:
                    overtaken.abort()
                    self._budget_full_at = 0.0
                if isinstance(outcome, Exception):
                    raise outcome
                if outcome["results"] or not copies or held_until is None or time.monotonic() >= held_until:
                    return outcome
                unconfirmed, changed_at, delay = 0, time.monotonic(), _RENEW_SECONDS
        finally:
            for copy in copies:
                copy.abort()

    def _take_early_copy(self) -> bool:
        now = time.monotonic()
        full_at = max(now, self._budget_full_at) + _RENEW_SECONDS
        if full_at - now > _MAX_EARLY_COPIES * _RENEW_SECONDS:
            return False
        self._budget_full_at = full_at
        return True
