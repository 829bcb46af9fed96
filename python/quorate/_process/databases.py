"""Closes Django's old connections around each task, as Django does around each request.

Each thread has its own connections. A task uses those of

  its own thread                            `around_call`
  the threads of `asyncio.to_thread`        `around_thread_call`, and then `close_kept`
  asgiref's one thread, for the async ORM   `around_task`

All tasks of a process share asgiref's thread. While another one runs, which may be reading from a
cursor, only broken connections are closed there. That thread works in order, so nobody waits for it.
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
"""The connections of idle threads that have worked for the only task of this process."""


def _list_connections() -> list[Any]:
    connections: Any = getattr(sys.modules.get("django.db"), "connections", None)
    # Django caches `settings` with the first use. A forked child would end its parent's sessions.
    if connections is None or "settings" not in vars(connections) or os.getpid() != _PID:
        return []
    only_used = {"initialized_only": True} if sys.modules["django"].VERSION >= (4, 1) else {}
    return list(connections.all(**only_used))


def _close(connections: list[Any] | None = None, *, if_old: bool, if_broken: bool) -> None:
    for each in connections or _list_connections():
        try:
            if if_old:
                each.queries_log.clear()
                each.close_if_unusable_or_obsolete()
            # With CONN_MAX_AGE, Django would notice a restart of the server only by a failed task.
            if if_broken and each.connection is not None and not each.is_usable():
                each.close()
        except Exception:
            traceback.print_exc()


def find_asgiref_executor() -> Any:
    """None until its thread exists, so that a process with only plain functions can still fork safely."""
    adapter = getattr(sys.modules.get("asgiref.sync"), "SyncToAsync", None)
    executor = getattr(adapter, "single_thread_executor", None)
    return executor if getattr(executor, "_threads", None) and os.getpid() == _PID else None


@contextmanager
def around_call() -> Iterator[None]:
    _close(if_old=True, if_broken=True)
    try:
        yield
    finally:
        _close(if_old=True, if_broken=False)


@contextmanager
def around_thread_call() -> Iterator[None]:
    """A task that has the process to itself can use a cursor or lock in several calls."""
    thread = threading.current_thread()
    with _lock:
        is_kept = _kept.pop(thread, None) is not None
    if not is_kept:
        _close(if_old=True, if_broken=True)
    try:
        yield
    finally:
        with _lock:
            if is_kept := registry.process_concurrency == 1 and _running_tasks > 0:
                _kept[thread] = _list_connections()
        if not is_kept:
            _close(if_old=True, if_broken=False)


def close_kept() -> None:
    """Django refuses this while an event loop runs in the calling thread."""
    with _lock:
        while _kept:
            for each in _kept.popitem()[1]:
                each.inc_thread_sharing()
                _close([each], if_old=True, if_broken=False)
                each.dec_thread_sharing()


@contextmanager
def around_task() -> Iterator[None]:
    global _running_tasks
    with _lock:
        if executor := find_asgiref_executor():
            executor.submit(_close, if_old=_running_tasks == 0, if_broken=True)
        _running_tasks += 1
    try:
        yield
    finally:
        with _lock:
            _running_tasks -= 1
            if _running_tasks == 0 and (executor := find_asgiref_executor()):
                executor.submit(_close, if_old=True, if_broken=False)
