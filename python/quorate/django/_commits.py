"""Holds a submit back until the open transactions have committed.

Suppose that a task is enqueued from `post_save`, inside the transaction that saves a page. If the task
started at once, it would read the old row, and would run even after a rollback. So a submit registers an
`on_commit` hook with each database that has an open transaction, and the last hook to run submits.
Django drops a hook when its transaction or savepoint is rolled back, and the task is then never submitted.

After a commit, no task may get lost in silence. But Django skips all remaining hooks when one raises,
and has no public way to learn of that. So the hooks of a commit run inside `_run_hooks`:

  a submit fails            it is logged, the other hooks run, and the commit then raises the first error
  the cluster is down       the remaining tasks are logged without a try, so a view waits only once
  an unrelated hook raises  the tasks behind that hook are still submitted

A commit hook belongs to data that is already committed. So a task that such a hook enqueues does not wait
for the transactions that were open on other databases when the hook began, because their rollback would
drop it. It waits only for the atomic blocks that the hook has opened itself.
"""

from __future__ import annotations

import functools
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from ..client import QuorateClient, QuorateError

logger = logging.getLogger("quorate.django")

_OUTAGE_CODES = ("noLeader", "outcomeUnknown", "overloaded")


@dataclass
class Submit:
    """A task whose arguments have been checked."""

    result: Any
    client: QuorateClient
    send: Callable[[], None]
    announce: Callable[[], None]
    """Sends Django's signal `task_enqueued`. If this raises, the task has still been submitted."""
    open_transactions: int = 0
    is_dropped: bool = False
    """Whether the log already says that the task was not submitted."""


@dataclass
class _Commit:
    """What has gone wrong so far in the hooks of one commit."""

    errors: list[Exception] = field(default_factory=list)
    outages: dict[QuorateClient, Exception] = field(default_factory=dict)


class _Hook:
    """The `on_commit` hook of one submit on one database."""

    def __init__(self, submit: Submit) -> None:
        self.submit = submit
        self.has_run = False
        self.commit: _Commit | None = None
        """None if a test runs the hook, as `captureOnCommitCallbacks` does."""

    def __call__(self) -> None:
        if self.has_run:
            return
        self.has_run = True

        self.submit.open_transactions -= 1
        if self.submit.open_transactions > 0:
            return

        commit = self.commit or _Commit()
        try:
            _send(self.submit, commit)
        except Exception as error:
            if self.commit is None:
                raise
            commit.errors.append(error)

    def __del__(self) -> None:
        # Django tells nobody of a rollback or a closed connection. It only lets go of the hooks.
        if self.has_run or self.submit.is_dropped:
            return

        self.submit.is_dropped = True
        result = self.submit.result
        logger.debug(
            "Task %s (id %s) was discarded, because its transaction was rolled back",
            result.task.module_path,
            result.id,
            extra={"task_result": result},
        )


def defer_to_commit(submit: Submit) -> bool:
    """Returns False if this thread has no open transaction, so that the caller must submit now."""
    databases = [database for database in connections.all(initialized_only=True) if _must_wait_for(database)]
    submit.open_transactions = len(databases)
    for database in databases:
        database.on_commit(_Hook(submit))
    return bool(databases)


def _must_wait_for(database: Any) -> bool:
    # Without autocommit, the end of an atomic block commits nothing, and Django may never run the hooks.
    if not database.commit_on_exit:
        return False
    return len(database.atomic_blocks) > _count_outer_blocks(database)


def _count_outer_blocks(database: Any) -> int:
    """How many atomic blocks were already open when the running hook began, or 0 outside a hook."""
    return getattr(database, "_quorate_outer_blocks", 0)


@contextmanager
def _inside_hooks() -> Iterator[None]:
    """Notes on each connection how many atomic blocks were open before the hooks began."""
    opened = [database for database in connections.all(initialized_only=True) if database.in_atomic_block]
    before = [_count_outer_blocks(database) for database in opened]
    for database in opened:
        database._quorate_outer_blocks = len(database.atomic_blocks)

    try:
        yield
    finally:
        for database, count in zip(opened, before):
            database._quorate_outer_blocks = count


def _wrap_hooks() -> None:
    """Patches Django, so that every commit hook runs within `_inside_hooks`.

    Patching a connection at its first `enqueue` would be too late, because that call may come from a hook.
    """
    run_all = BaseDatabaseWrapper.run_and_clear_commit_hooks
    on_commit = BaseDatabaseWrapper.on_commit

    @functools.wraps(run_all)
    def run_all_wrapped(database: Any) -> None:
        if not database.run_on_commit:
            return run_all(database)  # type: ignore[no-any-return]
        with _inside_hooks():
            _run_hooks(database, lambda: run_all(database))

    @functools.wraps(on_commit)
    def on_commit_wrapped(database: Any, *args: Any, **kwargs: Any) -> None:
        if database.in_atomic_block:
            return on_commit(database, *args, **kwargs)  # type: ignore[no-any-return]
        # Outside a transaction, the data is committed already, and Django calls the hook at once.
        with _inside_hooks():
            on_commit(database, *args, **kwargs)

    BaseDatabaseWrapper.run_and_clear_commit_hooks = run_all_wrapped
    BaseDatabaseWrapper.on_commit = on_commit_wrapped


_wrap_hooks()


def _run_hooks(database: Any, run_all: Callable[[], None]) -> None:
    commit = _Commit()
    hooks = [hook for _, hook, *_ in database.run_on_commit if isinstance(hook, _Hook)]
    for hook in hooks:
        hook.commit = commit

    try:
        try:
            run_all()
        except Exception:
            # An unrelated hook has raised, and Django has skipped the rest. No _Hook runs twice.
            for hook in hooks:
                hook()
            raise
    except BaseException as error:
        # Hooks are left only if the process is ending, for example because gunicorn has timed it out.
        for hook in hooks:
            if not hook.has_run:
                _log_loss(hook.submit, error, was_tried=False)
        raise

    if commit.errors:
        raise commit.errors[0]


def _send(submit: Submit, commit: _Commit) -> None:
    outage = commit.outages.get(submit.client)
    if outage:
        _log_loss(submit, outage, was_tried=False)
        return

    try:
        submit.send()
    except BaseException as error:
        _log_loss(submit, error, was_tried=True)
        if isinstance(error, QuorateError) and error.code in _OUTAGE_CODES:
            commit.outages[submit.client] = error
        raise
    submit.announce()


def _log_loss(submit: Submit, error: BaseException, *, was_tried: bool) -> None:
    submit.is_dropped = True
    is_unknown = was_tried and (not isinstance(error, QuorateError) or error.code == "outcomeUnknown")
    # The arguments may be confidential, so they are only in `extra` and not in the message.
    logger.error(
        "Task %s (id %s) %s, although its transaction has committed: %r",
        submit.result.task.module_path,
        submit.result.id,
        "may not have been submitted" if is_unknown else "was not submitted",
        error,
        extra={"task_result": submit.result},
    )
