"""What the client returns about tasks."""

from __future__ import annotations

import base64
from dataclasses import dataclass, field
from typing import Any, Literal

from .._errors import QuorateError

TaskState = Literal["pending", "assigned", "running", "succeeded", "failed", "cancelled"]


@dataclass(frozen=True)
class Submitted:
    """A task or workflow that a majority of the managers has on disk."""

    id: str
    """With a unique key, this can be the id of an earlier task."""
    existing: bool
    """Whether the cluster had it already, perhaps from an earlier try of the same call."""


@dataclass(frozen=True)
class Task:
    """A snapshot of a task, taken when the task was read."""

    id: str
    state: TaskState
    fields: dict[str, Any] = field(repr=False)
    """The whole TaskView of docs/openapi.json, such as `progress` and `attempts`.

    Its durations and times are in milliseconds, whereas a number that you pass means seconds. To
    reuse a duration, write `timeout=timedelta(milliseconds=task.fields["timeout"])`.
    """

    @property
    def is_finished(self) -> bool:
        """Whether it has succeeded, has failed, or was cancelled."""
        return self.state in ("succeeded", "failed", "cancelled")

    @property
    def subtasks(self) -> dict[str, int] | None:
        """How far a workflow, array or waiting parent has come: `total`, `ended` and `failed`. Else None."""
        return self.fields.get("subtasks")

    @property
    def parent_id(self) -> str | None:
        """The task whose handler has started this task as its child, or None."""
        return self.fields.get("parentId")

    @property
    def value(self) -> Any:
        """What its handler has returned: JSON or bytes. None unless it has succeeded."""
        result = self.fields["result"] or {}
        if "payloadError" in result:
            raise InvalidPayloadError(f"task {self.id}: {result['payloadError']}")
        return base64.b64decode(result["payload"]["data"]) if "payload" in result else result.get("value")

    @property
    def error(self) -> str | None:
        """Why it has failed, or None."""
        return (self.fields["result"] or {}).get("error")


class InvalidPayloadError(Exception):
    """The result of a task cannot be read, because it is not what its worker declared."""

    code = "invalidPayload"


class TaskFailedError(Exception):
    """The task of `run` has failed, or was cancelled."""

    def __init__(self, task: Task) -> None:
        super().__init__(task)
        self.task = task
        self.task_id = task.id
        self.code: str | int = _find_code(task)
        """The `code` of the handler's exception, or else "failed", "timedOut", "lost" or "cancelled"."""

    def __str__(self) -> str:
        return f"task {self.task.id} {self.task.state}: {self.task.error or 'no reason was given'}"


class TasksRejectedError(QuorateError):
    """Some tasks of `submit_many` were not accepted. `code` is the code of the first such task."""

    def __init__(self, results: list[Submitted | QuorateError]) -> None:
        self.results = results
        """One entry for each task, in the same order. Each QuorateError has the `task_id`."""
        self._errors = [result for result in results if isinstance(result, QuorateError)]
        super().__init__(results, code=self._errors[0].code)

    def __str__(self) -> str:
        first = self._errors[0]
        counts = f"{len(self._errors)} of {len(self.results)} tasks were rejected"
        return f"{counts}. The first, at index {self.results.index(first)}: {first}"


class WaitTimeoutError(QuorateError, TimeoutError):
    """The task `task_id` did not finish within the time of the wait. It continues."""

    code = "waitTimeout"


def _find_code(task: Task) -> Any:
    errors = (task.fields["result"] or {}).get("errors")
    if errors and errors[0]["code"] is not None:
        return errors[0]["code"]

    outcome = task.fields["attempts"][-1]["outcome"] if task.fields["attempts"] else None
    return outcome if task.state == "failed" and outcome in ("timedOut", "lost") else task.state


def to_submitted(id: str, response: dict[str, Any] | None) -> Submitted:
    if not response:
        # An earlier try has submitted the task, and the task has already finished.
        return Submitted(id, existing=True)
    return Submitted(response["id"], response["existing"])


def to_task(view: dict[str, Any]) -> Task:
    return Task(view["id"], view["state"], view)


def find_successor(task: Task) -> str | None:
    """If the task was coalesced into a newer task with the same unique key, returns the newer id."""
    is_coalesced = task.state == "cancelled" and (task.fields["unique"] or {}).get("onConflict") == "coalesce"
    return task.fields["replacedBy"] if is_coalesced else None


def require_value(task: Task) -> Any:
    if task.state != "succeeded":
        raise TaskFailedError(task)
    return task.value


def wait_timeout_error(id: str, seconds: float | None) -> WaitTimeoutError:
    error = WaitTimeoutError(f"task {id} is not finished after {seconds} s: see quorate explain {id}")
    error.task_id = id
    return error
