"""The event loop of a process. All tasks use the same one, so that they can share connections."""

from __future__ import annotations

import asyncio
import traceback
import warnings
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from . import databases
from .attempt import Attempt, current_attempt


class _TaskExecutor(ThreadPoolExecutor):
    """Runs the calls of `asyncio.to_thread`, each as a part of its attempt."""

    delegate: Executor | None = None
    """The application's own default executor, if it has set one. The calls then run there."""

    def delegate_to(self, executor: Executor) -> None:
        self.delegate = executor

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        attempt = current_attempt.get()

        def call() -> Any:
            token = current_attempt.set(attempt)
            try:
                with databases.around_thread_call():
                    return function(*args, **kwargs)
            finally:
                current_attempt.reset(token)

        future = self.delegate.submit(call) if self.delegate else super().submit(call)
        if attempt is not None:
            attempt.thread_calls.add(future)
            future.add_done_callback(attempt.thread_calls.discard)
        return future


def open_loop(max_threads: int | None = None) -> asyncio.AbstractEventLoop:
    loop = None
    # Prefer the default loop, because the application may have bound objects to it while importing.
    with warnings.catch_warnings(), suppress(RuntimeError):
        warnings.simplefilter("ignore", DeprecationWarning)
        loop = asyncio.get_event_loop()
    if loop is None or loop.is_closed() or loop.is_running():
        loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)

    executor = _TaskExecutor(max_threads, "asyncio")
    previous = getattr(loop, "_default_executor", None)
    is_created_by_asyncio = getattr(previous, "_thread_name_prefix", None) == "asyncio"
    if not is_created_by_asyncio:
        executor.delegate = previous
    loop.set_default_executor(executor)

    # A handler may choose an executor later, and a stop must wait for those threads too.
    with suppress(AttributeError):
        loop.__dict__["set_default_executor"] = executor.delegate_to
    return loop


def run_until_stopped(loop: asyncio.AbstractEventLoop) -> None:
    """May return early, because a sys.exit() in any asyncio task ends the loop."""
    try:
        loop.run_forever()
    except (SystemExit, KeyboardInterrupt):
        traceback.print_exc()


async def cancel_on_stop(attempt: Attempt, work: Awaitable[Any]) -> Any:
    """Awaits `work`, and cancels it if the attempt must stop.

    A cancel does not interrupt the calls that `work` has handed to threads. So after a stop, this
    function also waits for those calls, which would otherwise run at the same time as a retry.
    """
    # `task` becomes None once it has been cancelled or `work` has ended.
    loop, task = asyncio.get_running_loop(), asyncio.current_task()

    def cancel() -> None:
        nonlocal task
        if task is not None:
            attempt.has_noticed_stop = True
            task.cancel()
            task = None

    current_attempt.set(attempt)
    attempt.on_stop = lambda: loop.call_soon_threadsafe(cancel)
    attempt.poll()
    if attempt.stop_reason is not None:
        attempt.on_stop()

    try:
        return await work
    finally:
        task = None
        if attempt.has_noticed_stop:
            calls = attempt.thread_calls.copy()
            executor = databases.find_asgiref_executor()
            if executor:
                # asgiref's thread works in order, so an empty call ends after all earlier calls.
                calls.add(executor.submit(lambda: None))
            await asyncio.gather(*map(asyncio.wrap_future, calls), return_exceptions=True)
