"""Waits for any number of tasks or streams, with a bounded number of threads and connections.

The leader keeps a set of this client's waits (`POST /v1/waits`). Each wait has a number, which is
its key in that set, and a future for the caller. Three kinds of thread serve the waits:

  the poller   keeps one long poll open, which returns the ready waits. The next poll removes them
  the adder    sends the waits that begin while that poll is open
  readers      poll single tasks in turn, if the leader has refused a wait or the wait is known to be ready

A new leader does not know the set, so all waits are sent again. Each thread ends when it has no work.

When a poll runs out of time during an outage, the next poll follows. Reporting noLeader would tell the
caller of `run` that nothing has happened, and its retry would run the task twice.
"""

from __future__ import annotations

import copy
import itertools
import threading
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from typing import Any, Generic, NamedTuple, TypeVar

from .._errors import QuorateError
from ._managers import Managers, to_error
from ._tasks import Task, to_task

# Short, because a frozen manager is noticed only after the end of a poll.
_POLL_SECONDS = 3.0
# With one address, _overlap.py notices a frozen manager while the poll is open.
_BALANCED_POLL_SECONDS = 10.0
_OUTAGE_CODES = ("noLeader", "overloaded")
_MAX_KEYS_PER_REQUEST = 1000
_MAX_READERS = 16
_MIN_READ_SECONDS, _MAX_READ_SECONDS = 0.02, 1.0
_MAX_ID_CHARS = 1024

_Result = TypeVar("_Result")


class Wait(NamedTuple):
    task_id: str
    cursor: str | None = None
    """For a stream, the position after which the next page begins."""
    is_ready: bool = False
    """Whether the result exists already. A reader fetches it, so that it does not delay the shared poll."""
    is_snapshot: bool = False
    """Whether the task is wanted at once, even if it has not finished."""

    def to_request(self, key: int) -> dict[str, Any]:
        request = {"key": key, "taskId": self.task_id}
        if self.is_snapshot:
            return {**request, "immediate": True}
        return request if self.cursor is None else {**request, "streamCursor": self.cursor}


def _closed_error() -> QuorateError:
    return QuorateError("the client was closed", code="shuttingDown")


def _start_thread(target: Callable[[], None]) -> None:
    threading.Thread(target=target, name="quorate-waits", daemon=True).start()


def _take_batch(keys: deque[int]) -> list[int]:
    return [keys.popleft() for _ in range(min(len(keys), _MAX_KEYS_PER_REQUEST))]


class Waits(ABC, Generic[_Result]):
    def __init__(self, managers: Managers) -> None:
        self._managers = managers
        self._lock = threading.RLock()
        self._keys = itertools.count()
        self._open: dict[int, tuple[Wait, Future[_Result]]] = {}
        """Each open wait and its future, by key."""
        self._in_set: set[int] = set()
        """The open waits that belong in the leader's set. The others are for the readers."""
        self._set_id: str | None = None
        """The id of the leader's set, or None if the next poll must create a set."""

        self._to_add: deque[int] = deque()
        self._to_remove: deque[int] = deque()
        self._to_read: deque[int] = deque()

        self._has_poller = self._has_adder = False
        self._readers = 0
        self._is_closed = False

    @abstractmethod
    def _parse_result(self, result: dict[str, Any]) -> _Result:
        """Converts what the shared poll has returned for a ready wait."""

    @abstractmethod
    def _poll_alone(self, wait: Wait, seconds: float) -> _Result | None:
        """Makes a request for one wait. Returns None if the wait is not ready after `seconds`."""

    def add(self, wait: Wait) -> Future[_Result]:
        """Begins a wait, and returns a future for its result. Cancel the future to end the wait."""
        id = wait.task_id
        # A bad id would make the managers refuse a request that also has other callers' waits.
        if not isinstance(id, str) or not 0 < len(id) <= _MAX_ID_CHARS:
            raise QuorateError(f"expected the id of a task, got {id!r}", code="invalidRequest")

        future: Future[_Result] = Future()
        with self._lock:
            key = next(self._keys)
            self._open[key] = wait, future
            future.add_done_callback(lambda _: self._forget(key))

            if self._is_closed:
                self._settle(key, _closed_error())
                return future
            if wait.is_ready:
                self._hand_to_readers(key)
                return future

            self._in_set.add(key)
            self._to_add.append(key)
            if self._has_poller:
                self._start_adder()
            else:
                _start_thread(self._poll)
                self._has_poller = True
        return future

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            for key in list(self._open):
                self._settle(key, _closed_error())

    def _forget(self, key: int) -> None:
        with self._lock:
            _, future = self._open.pop(key)
            if key in self._in_set and future.cancelled():
                self._to_remove.append(key)
            self._in_set.discard(key)

    def _settle(self, key: int, outcome: _Result | Exception) -> None:
        # The caller may already have cancelled the wait.
        with suppress(KeyError, InvalidStateError):
            wait, future = self._open[key]
            if isinstance(outcome, QuorateError):
                outcome.task_id = wait.task_id
            if isinstance(outcome, Exception):
                future.set_exception(outcome)
            else:
                future.set_result(outcome)

    def _take_request(self) -> dict[str, Any]:
        add = [self._open[key][0].to_request(key) for key in _take_batch(self._to_add) if key in self._in_set]
        return {"add": add} if self._set_id is None else {"add": add, "set": self._set_id}

    def _is_outage(self, error: Exception) -> bool:
        # A client that has never had a response probably has a wrong address.
        if not self._managers.has_had_contact:
            return False
        return isinstance(error, QuorateError) and error.code in _OUTAGE_CODES

    def _poll(self) -> None:
        seconds = _BALANCED_POLL_SECONDS if self._managers.may_be_balanced else _POLL_SECONDS
        while True:
            with self._lock:
                if not self._in_set:
                    self._to_add.clear()
                    self._has_poller = False
                    return
                request = {**self._take_request(), "remove": _take_batch(self._to_remove)}
                self._start_adder()

            try:
                # The first request only creates the set, and a long wait would delay its timeout.
                wait = seconds if "set" in request else _POLL_SECONDS
                response = self._managers.call("pollWaits", body=request, wait=wait)
                with self._lock:
                    self._set_id = response["set"]
                    self._on_results(response["results"])
            except Exception as error:
                with self._lock:
                    self._on_poll_error(error)

    def _on_results(self, results: list[dict[str, Any]]) -> None:
        for result in results:
            key = result["key"]
            self._to_remove.appendleft(key)
            if "error" not in result:
                self._settle(key, self._parse_result(result))
            elif result["error"]["code"] != "overloaded":
                self._settle(key, to_error(result["error"]))
            elif key in self._in_set:
                self._hand_to_readers(key)

    def _on_poll_error(self, error: Exception) -> None:
        code = error.code if isinstance(error, QuorateError) else None
        if code != "waitSetNotFound" and not self._is_outage(error):
            for key in list(self._in_set):
                self._settle(key, copy.copy(error))

        # The next poll creates a new set with the remaining waits.
        self._set_id = None
        self._to_add = deque(self._in_set)
        self._to_remove = deque()

    def _start_adder(self) -> None:
        if self._to_add and self._set_id is not None and not self._has_adder:
            _start_thread(self._send_added)
            self._has_adder = True

    def _send_added(self) -> None:
        while True:
            with self._lock:
                if not self._to_add or self._set_id is None:
                    self._has_adder = False
                    return
                request = self._take_request()

            try:
                results = self._managers.call("pollWaits", body=request)["results"]
                with self._lock:
                    self._on_results(results)
            except Exception:
                with self._lock:
                    # Leave these waits to the next poll, which also handles the error. If the set
                    # has been replaced meanwhile, the waits have already been queued again.
                    if self._set_id == request["set"]:
                        self._to_add.extend(wait["key"] for wait in request["add"])
                        self._has_adder = False
                        return

    def _hand_to_readers(self, key: int) -> None:
        self._in_set.discard(key)
        self._to_read.append(key)
        if self._readers < _MAX_READERS:
            _start_thread(self._read)
            self._readers += 1

    def _read(self) -> None:
        while True:
            with self._lock:
                if not self._to_read:
                    self._readers -= 1
                    return
                key = self._to_read.popleft()
                if key not in self._open:
                    continue
                wait, _ = self._open[key]
                # The more waits are queued for the readers, the shorter each wait's turn is.
                turns = 1 + len(self._to_read) / _MAX_READERS

            try:
                result = self._poll_alone(wait, max(_MIN_READ_SECONDS, _MAX_READ_SECONDS / turns))
                if result is not None:
                    self._settle(key, result)
                else:
                    self._to_read.append(key)
            except Exception as error:
                if self._is_outage(error):
                    self._to_read.append(key)
                else:
                    self._settle(key, error)


class TaskWaits(Waits[Task]):
    """Waits until tasks have finished."""

    def _parse_result(self, result: dict[str, Any]) -> Task:
        return to_task(result["task"])

    def _poll_alone(self, wait: Wait, seconds: float) -> Task | None:
        if wait.is_snapshot:
            return to_task(self._managers.call("getTask", wait.task_id))
        task = to_task(self._managers.call("getTask", wait.task_id, wait=seconds))
        return task if task.is_finished else None
