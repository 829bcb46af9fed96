from __future__ import annotations

from datetime import timedelta
from typing import Any


class NonRetryableError(Exception):
    """Fails the task at once, even if it has attempts left."""


class SkipError(NonRetryableError):
    """Ends the task as skipped. The tasks that need this task to succeed are skipped too."""

    code = "skipped"

    def __init__(self, message: str = "there is nothing to do") -> None:
        super().__init__(message)


class PostponeError(Exception):
    """Runs the task again after `delay`, without using up an attempt.

    `delay` is a string such as "30s", a timedelta, or a number of seconds. If you set `queue` or
    `group`, no other task of the task's queue or group will start during the delay either.

    Unlike in TypeScript, a bare number means seconds. The numbers in `Task.fields` are milliseconds,
    so pass such a number as `timedelta(milliseconds=...)`.
    """

    def __init__(self, delay: str | float | timedelta, *, queue: bool = False, group: bool = False) -> None:
        super().__init__(delay)
        self._delay = _describe_delay(delay, queue, group)


class RetryAfterError(Exception):
    """Fails the attempt, and retries the task after `delay` instead of the usual backoff.

    The arguments have the same meaning as for PostponeError.
    """

    def __init__(
        self, message: str, delay: str | float | timedelta, *, queue: bool = False, group: bool = False
    ) -> None:
        # Pass both arguments on, so that the error can be pickled, for example by a process pool.
        super().__init__(message, delay)
        self._delay = _describe_delay(delay, queue, group)

    def __str__(self) -> str:
        return str(self.args[0])


class StoppedError(BaseException):
    """The attempt must stop. As with KeyboardInterrupt, `except Exception` does not catch it."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class StopTimeoutError(StoppedError, KeyboardInterrupt):
    """Raised inside a handler that is still running `stopTimeout` after a timeout or cancel.

    This is a KeyboardInterrupt, because psycopg cancels a running query only for that exception.
    """


class QuorateError(Exception):
    """A call of the client or of a context has failed."""

    code: str | None = None
    """Stable across releases: see docs/reference/errors.md, or task-errors.md for a context."""
    path: list[str | int] | None = None
    """The names and list indexes that lead to the field at fault, as the HTTP API spells them."""
    retry_after: float | None = None
    """After how many seconds the same call may succeed."""
    task_id: str | None = None
    """After a failed submit, run or wait: the id of the task, under which a submit can be repeated."""
    _is_final = False
    """Whether the task fails without a retry if its handler does not catch this error."""

    def __init__(self, *args: object, code: str | None = None) -> None:
        super().__init__(*args)
        if code is not None:
            self.code = code


def final_error(code: str, message: str) -> QuorateError:
    """An error of docs/reference/task-errors.md that fails the task without a retry."""
    error = QuorateError(message, code=code)
    error._is_final = True
    return error


def encode_duration(duration: str | float | timedelta) -> str | int:
    """Returns a duration as the worker takes it: a text with a unit, or milliseconds."""
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    elif isinstance(duration, str) and duration.replace(".", "", 1).isdigit():
        # A string without a unit, such as the value of a Retry-After header, means seconds.
        duration = float(duration)
    return duration if isinstance(duration, str) else round(duration * 1000)


def _describe_delay(delay: str | float | timedelta, queue: bool, group: bool) -> dict[str, Any]:
    return {"delay": encode_duration(delay), "queue": queue, "group": group}
