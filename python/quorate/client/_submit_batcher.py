"""Lets the waiting submits of the async client share requests.

Suppose that a program gathers 5,000 submits. The first one starts a *sender* in one of the client's threads,
and the others queue up meanwhile. The sender takes as many submits as fit into a request, starts the next
sender, and then sends its batch. No submit waits for company, so a lone submit is sent at once.

Only one sender takes from the queue at a time. _submit_many.py finds a separate outcome for each task.

Requests can overtake each other, so the tasks of a group are in only one request at a time. Otherwise an
ordered queue would run them in another order than that of the calls.

Without batches, those submits take five times as long (`submit` in bench/width.ts).
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections import deque
from concurrent.futures import Executor
from dataclasses import dataclass
from typing import Any

from .._errors import QuorateError
from ._event_loops import Handover
from ._managers import Managers
from ._submit_many import MAX_TASKS_PER_REQUEST, Submission, prepare, send_alone, send_in_order
from ._tasks import Submitted

# A small task should not wait long for the upload of the other tasks in its batch.
_MAX_BATCH_BYTES = 256 << 10


class PreparedTask:
    """A task as it was at the call of `submit`. `request` is in the form of the HTTP API."""

    def __init__(self, request: dict[str, Any]) -> None:
        self.submission = prepare(request)
        self.is_array = "array" in request
        self.group = str(request["group"]) if "group" in request else None
        if isinstance(self.submission.outcome, QuorateError):
            raise self.submission.outcome


@dataclass
class _Waiting:
    task: PreparedTask
    future: asyncio.Future[Submitted]
    began: float


_Batch = list[tuple[Submission, "asyncio.Future[Submitted]"]]


class SubmitBatcher:
    """Any number of event loops may share an instance."""

    def __init__(self, managers: Managers, threads: Executor, handover: Handover) -> None:
        self._managers = managers
        self._threads = threads
        self._handover = handover
        self._lock = threading.Lock()
        self._queue: deque[_Waiting] = deque()
        self._has_taker = False
        """Whether a sender will still look at the queue."""
        self._groups_in_flight: set[str] = set()
        self._groups_released = threading.Condition(self._lock)

    def add(self, task: PreparedTask) -> asyncio.Future[Submitted]:
        future: asyncio.Future[Submitted] = asyncio.get_running_loop().create_future()
        with self._lock:
            if not self._has_taker:
                self._threads.submit(self._run_sender)
                self._has_taker = True
            self._queue.append(_Waiting(task, future, time.monotonic()))
        return future

    def _run_sender(self) -> None:
        is_taker = True
        while is_taker:
            batch, groups = self._take_batch()
            is_taker = not self._hand_queue_over()
            self._send(batch)
            with self._groups_released:
                self._groups_in_flight -= groups
                self._groups_released.notify()

    def _hand_queue_over(self) -> bool:
        """Returns False if submits are left, and no other sender can start because the client is closed."""
        with self._lock:
            if not self._queue:
                self._has_taker = False
                return True
            try:
                self._threads.submit(self._run_sender)
            except RuntimeError:
                return False
            return True

    def _take_batch(self) -> tuple[_Batch, set[str]]:
        """Also returns the groups of the batch, which now count as in flight."""
        batch: _Batch = []
        groups: set[str] = set()
        size = 0
        while self._queue and len(batch) < MAX_TASKS_PER_REQUEST:
            waiting = self._queue.popleft()
            task = waiting.task
            if not self._is_still_wanted(waiting):
                continue

            if task.group in self._groups_in_flight:
                self._queue.appendleft(waiting)
                if batch:
                    break
                self._wait_for_group(task.group)
                continue

            # An array fills its batch, because the response waits until all of its elements exist.
            size += _MAX_BATCH_BYTES if task.is_array else len(task.submission.json)
            if batch and size > _MAX_BATCH_BYTES:
                self._queue.appendleft(waiting)
                break
            batch.append((task.submission, waiting.future))
            if task.group:
                groups.add(task.group)

        with self._lock:
            self._groups_in_flight |= groups
        return batch, groups

    def _wait_for_group(self, group: str | None) -> None:
        with self._groups_released:
            self._groups_released.wait_for(lambda: group not in self._groups_in_flight)

    def _is_still_wanted(self, waiting: _Waiting) -> bool:
        """False for a submit that was cancelled, or that has waited through an outage."""
        if waiting.future.cancelled():
            return False

        try:
            self._managers.check_answered_since(waiting.began)
        except QuorateError as error:
            self._handover.settle(waiting.future, error)
            return False
        return True

    def _send(self, batch: _Batch) -> None:
        submissions = [submission for submission, _ in batch]
        failure: Exception | None = None
        try:
            if len(submissions) == 1:
                send_alone(self._managers, submissions[0])
            else:
                send_in_order(self._managers, submissions)
        except Exception as error:
            failure = error

        for submission, future in batch:
            self._handover.settle(future, submission.outcome or failure)
