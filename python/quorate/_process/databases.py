"""Closes Django's old connections around each task, as Django does around each request.

In Django, each thread has its own database connections. A task can use three kinds of thread, and a
different function cleans up in each kind:

  the thread of a plain handler             `around_call`
  the threads of `asyncio.to_thread`        `around_thread_call`, and then `close_kept`
  asgiref's one thread, for the async ORM   `around_task`

All tasks of a process share asgiref's thread. If a task begins while another task is running, only
broken connections are closed there, because the other task may be reading from a cursor. A task need
not wait for that cleanup, because the thread runs its calls in order.
"""

from __future__ import annotations

import os
import sys
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from .._registry import registry

_PID = os.getpid()
_lock = threading.Lock()
_running_tasks = 0
_kept: dict[threading.Thread, list[Any]] = {}
"""The connections that `around_thread_call` has left open until the end of the task, by thread."""


def _is_forked() -> bool:
    """A forked child must close nothing, because that would end its parent's database sessions."""
    return os.getpid() != _PID


def _list_connections() -> list[Any]:
    """Returns the calling thread's connections, without importing or configuring Django."""
    connections: Any = getattr(sys.modules.get("django.db"), "connections", None)
    # Django caches `settings` in this object when a database is first used.
    has_used_database = connections is not None and "settings" in vars(connections)
    if not has_used_database or _is_forked():
        return []

    only_used = {"initialized_only": True} if sys.modules["django"].VERSION >= (4, 1) else {}
    return list(connections.all(**only_used))


def _close(connections: list[Any] | None = None, *, if_old: bool, if_broken: bool) -> None:
    for connection in connections or _list_connections():
        try:
            if if_old:
                connection.queries_log.clear()
                connection.close_if_unusable_or_obsolete()
            # With CONN_MAX_AGE, Django would notice a restart of the server only by a failed task.
            if if_broken and connection.connection is not None and not connection.is_usable():
                connection.close()
        except Exception:
            traceback.print_exc()


def find_asgiref_executor() -> Any:
    """Returns the executor of asgiref's thread, or None if that thread has not been started.

    Using the executor any earlier would start the thread, and handlers could no longer fork safely.
    """
    adapter = getattr(sys.modules.get("asgiref.sync"), "SyncToAsync", None)
    executor = getattr(adapter, "single_thread_executor", None)
    has_thread = getattr(executor, "_threads", None)
    return executor if has_thread and not _is_forked() else None


@contextmanager
def around_call() -> Iterator[None]:
    _close(if_old=True, if_broken=True)

    try:
        yield
    finally:
        _close(if_old=True, if_broken=False)


@contextmanager
def around_thread_call() -> Iterator[None]:
    """Cleans up around one call of `asyncio.to_thread`.

    If the process runs one task at a time, the connections are kept until the task ends, so that the
    task can use a cursor or lock across several calls.
    """
    thread = threading.current_thread()
    with _lock:
        was_kept = _kept.pop(thread, None) is not None
    if not was_kept:
        _close(if_old=True, if_broken=True)

    try:
        yield
    finally:
        with _lock:
            is_kept = registry.process_concurrency == 1 and _running_tasks > 0
            if is_kept:
                _kept[thread] = _list_connections()
        if not is_kept:
            _close(if_old=True, if_broken=False)


def close_kept() -> None:
    """Cleans up the kept connections. Django refuses if an event loop runs in the calling thread."""
    with _lock:
        while _kept:
            _, connections = _kept.popitem()
            for connection in connections:
                connection.inc_thread_sharing()
                _close([connection], if_old=True, if_broken=False)
                connection.dec_thread_sharing()


@contextmanager
def around_task() -> Iterator[None]:
    global _running_tasks
    with _lock:
        executor = find_asgiref_executor()
        if executor:
            executor.submit(_close, if_old=_running_tasks == 0, if_broken=True)
        _running_tasks += 1

    try:
        yield
    finally:
        with _lock:
            _running_tasks -= 1
            if _running_tasks == 0 and (executor := find_asgiref_executor()):
                executor.submit(_close, if_old=True, if_broken=False)
