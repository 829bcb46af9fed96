"""Submits a list of tasks in few requests, and finds an outcome for each task.

The requests are sent one after the other, so that the tasks keep their order. _managers.py repeats a
request that gets no response. As in src/client/tasks/send-batch.ts, two responses need a different request:

- Some tasks have failed with an error that can be retried. Only those tasks are sent again.
- The request is rejected as a whole, because one task is invalid or the body is too large. The
  request is halved again and again, so that only the task at fault is rejected.

After any other error of a whole request, such as an outage, the remaining requests are not sent.
"""

from __future__ import annotations

import copy
import uuid
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from .._errors import QuorateError
from ._managers import (
    CONCLUSIVE_CODES,
    RETRYABLE_CODES,
    Managers,
    Remainder,
    encode_body,
    refused_repeat_error,
    to_error,
)
from ._options import TaskRequest, expand_task
from ._tasks import Submitted, TasksRejectedError, to_submitted

MAX_TASKS_PER_REQUEST = 1000
# By default, nginx refuses a body of more than 1 MiB.
_MAX_BYTES_PER_REQUEST = 1_000_000


@dataclass
class Submission:
    id: str
    json: bytes = b""
    outcome: Submitted | QuorateError | None = None

    def reject(self, error: QuorateError) -> None:
        self.outcome = copy.copy(error)
        self.outcome.task_id = self.id


def prepare_many(tasks: Iterable[TaskRequest]) -> list[Submission]:
    return [prepare(expand_task(task)) for task in tasks]


def submit_many(managers: Managers, submissions: list[Submission]) -> list[Submitted]:
    send_in_order(managers, submissions)

    outcomes = [submission.outcome for submission in submissions if submission.outcome is not None]
    accepted = [outcome for outcome in outcomes if isinstance(outcome, Submitted)]
    if len(accepted) < len(submissions):
        raise TasksRejectedError(outcomes)
    return accepted


def send_alone(managers: Managers, submission: Submission) -> None:
    """Sends a task through the route for single tasks, and gives it an outcome."""
    try:
        submission.outcome = to_submitted(submission.id, managers.call("submitTask", body=submission.json))
    except QuorateError as error:
        submission.reject(error)


def send_in_order(managers: Managers, submissions: list[Submission]) -> None:
    """Gives each task an outcome."""
    try:
        for batch in _split(_list_unsettled(submissions)):
            _send(managers, batch)
    except QuorateError as error:
        code = "noLeader" if error.code == "outcomeUnknown" else error.code
        unsent = QuorateError(f"the task was not sent, because an earlier request failed: {error}", code=code)
        for submission in _list_unsettled(submissions):
            submission.reject(unsent)


def prepare(request: dict[str, Any]) -> Submission:
    """`request` is a task in the form of the HTTP API. If it is not JSON, it gets its outcome at once."""
    request = {"id": str(uuid.uuid4()), **request}
    submission = Submission(request["id"])
    try:
        submission.json = encode_body(request)
    except QuorateError as error:
        submission.reject(error)
    return submission


def _list_unsettled(submissions: list[Submission]) -> list[Submission]:
    return [submission for submission in submissions if submission.outcome is None]


def _split(submissions: list[Submission]) -> Iterator[list[Submission]]:
    batch: list[Submission] = []
    size = 0
    for submission in submissions:
        is_full = len(batch) == MAX_TASKS_PER_REQUEST or size + len(submission.json) > _MAX_BYTES_PER_REQUEST
        if batch and is_full:
            yield batch
            batch, size = [], 0
        batch.append(submission)
        size += len(submission.json)

    if batch:
        yield batch


def _encode(batch: list[Submission]) -> bytes:
    return b"[" + b",".join(submission.json for submission in batch) + b"]"


def _send(managers: Managers, batch: list[Submission]) -> None:
    """Gives each task an outcome. Raises QuorateError if further requests would be pointless."""

    def find_remainder(response: dict[str, Any], is_repeat: bool) -> Remainder | None:
        return _settle(_list_unsettled(batch), response["results"], is_repeat)

    try:
        managers.call("submitTasks", body=_encode(batch), find_remainder=find_remainder)
    except QuorateError as error:
        _on_rejected(managers, _list_unsettled(batch), error)


def _on_rejected(managers: Managers, batch: list[Submission], error: QuorateError) -> None:
    may_be_one_task = error.code in ("invalidRequest", "bodyTooLarge")
    if not may_be_one_task:
        for submission in batch:
            submission.reject(error)
        raise error

    if len(batch) > 1:
        middle = len(batch) // 2
        _send(managers, batch[:middle])
        _send(managers, batch[middle:])
    elif error.code == "invalidRequest":
        # This error names the task by its index in the request, of which the caller knows nothing.
        send_alone(managers, batch[0])
    else:
        batch[0].reject(error)


def _settle(batch: list[Submission], results: list[dict[str, Any]], is_repeat: bool) -> Remainder | None:
    """Stores the final outcomes, and returns a request with the tasks that must be sent again."""
    retryable: dict[str, Any] | None = None
    for submission, result in zip(batch, results):
        problem = result["error"]
        if problem is None:
            submission.outcome = Submitted(result["id"], result["existing"])
        elif problem["code"] not in RETRYABLE_CODES:
            _settle_refusal(submission, to_error(problem), is_repeat)
        elif retryable is None or problem["code"] == "outcomeUnknown":
            # If any task may have been stored, the next try must count as a repeat.
            retryable = problem

    return None if retryable is None else Remainder(_encode(_list_unsettled(batch)), retryable)


def _settle_refusal(submission: Submission, refusal: QuorateError, is_repeat: bool) -> None:
    if not is_repeat or refusal.code in CONCLUSIVE_CODES:
        submission.reject(refusal)
    elif refusal.code == "taskFinished":
        # An earlier try has submitted the task, and the task has already finished.
        submission.outcome = Submitted(submission.id, existing=True)
    else:
        submission.reject(refused_repeat_error(refusal))
