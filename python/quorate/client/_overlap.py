"""Keeps the requests of a wait set moving when a manager behind a load balancer hangs.

A poll that has reached a frozen manager is as silent as a poll without results. So the client sends a
copy of a silent request, which the balancer passes to another manager. The leader ends the previous poll
of a wait set (_waits.py) when the next poll arrives. That empty response *confirms* that the newest copy
has reached the leader.

After a confirmation, the next copy follows in _RENEW_SECONDS. Without a confirmation, the client sends
an *early* copy. A budget limits the early copies, so that a healthy cluster gets few of them.

src/client/transport/overlapping-polls.ts has the same rules, and explains them. Here, each
open copy takes a thread.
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
        """Lets `abort` shut the socket down during this block, but not once it is back in the pool."""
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
                # A TLS socket's own `shutdown` would remove the state that the reading thread is using.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)


class _OpenCopies:
    """The copies of one request that have no response yet, and the time of the next copy."""

    def __init__(self, send: Callable[[Copy], Any]) -> None:
        self._send = send
        self._outcomes: queue.Queue[tuple[Copy, Any]] = queue.Queue()
        self.copies = [Copy(send, self._outcomes)]
        """Oldest first."""
        self._unconfirmed = 1
        self.timer_started_at = time.monotonic()
        self.delay = _FIRST_COPY_SECONDS
        """The next copy is due this many seconds after `timer_started_at`."""

    def wait_for_outcome(self) -> tuple[Copy, Any]:
        """Returns a copy with its response or error. Raises queue.Empty when the next copy is due."""
        due_at = self.timer_started_at + self.delay
        return self._outcomes.get(timeout=max(0, due_at - time.monotonic()))

    def send_copy(self) -> None:
        # The oldest copy stays, because it may be receiving large results over a slow link.
        if len(self.copies) == _MAX_OPEN_COPIES:
            self.copies.pop(1).abort()
        self.copies.append(Copy(self._send, self._outcomes))

        doublings = max(0, self._unconfirmed - 1)
        self.delay = min(_RENEW_SECONDS, _FIRST_COPY_SECONDS * 2**doublings)
        self._unconfirmed += 1
        self.timer_started_at = time.monotonic()

    def confirm(self) -> None:
        self._unconfirmed = 0
        self.timer_started_at = time.monotonic()
        self.delay = _RENEW_SECONDS


class Overlap:
    """Threads may share an instance. A race for the budget costs at most one extra copy."""

    def __init__(self) -> None:
        self._budget_full_at = 0.0
        """When the budget will be full again. It regains one early copy every _RENEW_SECONDS."""

    def call(
        self, send: Callable[[Copy], Any], held_until: float | None, is_wanted: Callable[[], bool]
    ) -> Any:
        """Returns the first response that is more than a confirmation, or raises the first error.

        `held_until` is when the leader will end the poll, or None if it responds at once.
        """
        request = _OpenCopies(send)
        try:
            while True:
                try:
                    copy, outcome = request.wait_for_outcome()
                except queue.Empty:
                    self._on_silence(request, is_wanted())
                    continue

                was_aborted = copy not in request.copies
                if was_aborted:
                    continue
                self._remove_answered(request.copies, copy)
                if isinstance(outcome, Exception):
                    raise outcome

                # A confirmation is an empty response that comes early, while a newer copy is open.
                if outcome["results"] or not request.copies:
                    return outcome
                if held_until is None or time.monotonic() >= held_until:
                    return outcome
                request.confirm()
        finally:
            for copy in request.copies:
                copy.abort()

    def _on_silence(self, request: _OpenCopies, is_wanted: bool) -> None:
        is_early = request.delay < _RENEW_SECONDS
        if not is_wanted:
            request.timer_started_at = time.monotonic()
        elif is_early and not self._take_early_copy():
            request.delay = _RENEW_SECONDS
        else:
            request.send_copy()

    def _remove_answered(self, copies: list[Copy], answered: Copy) -> None:
        """Also aborts the older copies. They show that a manager hangs, so the budget is refilled."""
        while copies[0] is not answered:
            copies.pop(0).abort()
            self._budget_full_at = 0.0
        copies.pop(0)

    def _take_early_copy(self) -> bool:
        """Takes one copy from the budget. Returns False if the budget is empty."""
        now = time.monotonic()
        full_at = max(now, self._budget_full_at) + _RENEW_SECONDS
        if full_at - now > _MAX_EARLY_COPIES * _RENEW_SECONDS:
            return False
        self._budget_full_at = full_at
        return True
