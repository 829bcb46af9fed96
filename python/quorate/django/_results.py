"""Converts a task that the cluster has stored into Django's TaskResult."""

from __future__ import annotations

import builtins
import dataclasses
from datetime import datetime, timezone
from typing import Any

from django.conf import settings
from django.tasks import TaskResult, TaskResultStatus
from django.tasks.base import TaskError

from ..client import Task

BACKEND_HEADER = "django-backend"
PRIORITY_HEADER = "django-priority"

_STATUSES = {
    "pending": TaskResultStatus.READY,
    "assigned": TaskResultStatus.READY,
    "running": TaskResultStatus.RUNNING,
    "succeeded": TaskResultStatus.SUCCESSFUL,
    "failed": TaskResultStatus.FAILED,
    "cancelled": TaskResultStatus.FAILED,
}
_FAILED_OUTCOMES = ("failed", "timedOut", "lost")


def to_datetime(milliseconds: float | None) -> datetime | None:
    zone = timezone.utc if settings.USE_TZ else None
    return datetime.fromtimestamp(milliseconds / 1000, zone) if milliseconds else None


def copy_with(frozen: Any, **fields: Any) -> Any:
    """Copies a frozen dataclass, and changes some fields.

    This skips Django's checks, because an operator or schedule may have chosen any queue or priority.
    `copy.copy` would not do: since Django 6.1, it imports a task again by the path of its function.
    """
    result = object.__new__(type(frozen))
    declared = {field.name: getattr(frozen, field.name) for field in dataclasses.fields(frozen)}
    for name, value in {**getattr(frozen, "__dict__", {}), **declared, **fields}.items():
        object.__setattr__(result, name, value)
    return result


def parse_arguments(input: Any) -> tuple[list[Any], dict[str, Any]] | None:
    """Parses {"args": [...], "kwargs": {...}}, where both are optional. Returns None for other input."""
    parts = {} if input is None else input
    if not isinstance(parts, dict) or not parts.keys() <= {"args", "kwargs"}:
        return None

    args, kwargs = parts.get("args", []), parts.get("kwargs", {})
    return (args, kwargs) if isinstance(args, list) and isinstance(kwargs, dict) else None


def create_result(task: Any, id: str, args: Any, kwargs: Any) -> Any:
    return TaskResult(
        task=task,
        id=id,
        status=TaskResultStatus.READY,
        enqueued_at=None,
        started_at=None,
        finished_at=None,
        last_attempted_at=None,
        args=args,
        kwargs=kwargs,
        backend=task.backend,
        errors=[],
        worker_ids=[],
    )


def to_result(definition: Any, alias: str, stored: Task) -> Any:
    view = stored.fields
    task = copy_with(
        definition,
        backend=alias,
        queue_name=view["queue"],
        priority=view["priority"],
        run_after=to_datetime(view["runAt"]),
    )

    attempts = [attempt for attempt in view["attempts"] if _has_started(attempt)]
    starts = [to_datetime(attempt["startedAt"] or attempt["assignedAt"]) for attempt in attempts] or [None]
    args, kwargs = parse_arguments(view["run"].get("input")) or ([], {})

    return copy_with(
        create_result(task, stored.id, args, kwargs),
        status=_STATUSES[stored.state],
        enqueued_at=to_datetime(view["submittedAt"]),
        started_at=starts[0],
        last_attempted_at=starts[-1],
        finished_at=to_datetime(view["finishedAt"]),
        worker_ids=[attempt["nodeId"] for attempt in attempts],
        errors=_list_errors(stored),
        _return_value=stored.value,
    )


def _has_started(attempt: dict[str, Any]) -> bool:
    # A quick attempt ends before its start is reported.
    return bool(attempt["startedAt"]) or attempt["outcome"] in ("succeeded", *_FAILED_OUTCOMES)


def _list_errors(stored: Task) -> list[Any]:
    view = stored.fields
    has_failed = stored.state in ("failed", "cancelled")

    errors = []
    for attempt in view["attempts"]:
        is_last = attempt is view["attempts"][-1]
        has_ended_task = has_failed and is_last and attempt["finishedAt"] == view["finishedAt"]
        if attempt["outcome"] in _FAILED_OUTCOMES and not has_ended_task:
            errors.append(_to_error(attempt["errors"], attempt["reason"] or attempt["outcome"]))

    # The error that has ended the task is stored in the task's result.
    if has_failed:
        errors.append(_to_error((view["result"] or {}).get("errors", []), stored.error or stored.state))
    return errors


def _to_error(chain: list[dict[str, Any]], reason: str) -> Any:
    path = chain[0]["name"] if chain else ""
    if hasattr(builtins, path):
        path = f"builtins.{path}"
    elif "." not in path:
        # A timeout, a crash or a cancel has no exception.
        path = "quorate.client.TaskFailedError"

    text = "\nThe above exception led to the following one:\n\n".join(map(_format_error, reversed(chain)))
    return TaskError(exception_class_path=path, traceback=text or reason)


def _format_error(error: dict[str, Any]) -> str:
    frames = "".join(
        '  File "{file}", line {line}, in {functionName}\n'.format(**frame)
        for frame in reversed(error.get("frames", []))
    )
    return f"Traceback (most recent call last):\n{frames}{error['name']}: {error['message']}\n"
