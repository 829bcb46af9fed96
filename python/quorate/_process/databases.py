"""Closes Django's old connections around each task, as Django does around each request.

Each thread has its own connections, and only that thread may close them. A task uses those of

  its own thread, or that of `asyncio.to_thread`   `around_call`
  asgiref's one thread, for the async ORM          `around_task`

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

_PID = os.getpid()
_lock = threading.Lock()
_running_tasks = 0


def _close(*, if_old: bool, if_broken: bool) -> None:
    connections: Any = getattr(sys.modules.get("django.db"), "connections", None)
    # Django caches `settings` with the first use. A forked child would end its parent's sessions.
    if connections is None or "settings" not in vars(connections) or os.getpid() != _PID:
        return
    only_used = {"initialized_only": True} if sys.modules["django"].VERSION >= (4, 1) else {}
    for each in connections.all(**only_used):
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
