"""Runs one task at a time, in the main thread. It starts no thread, so that handlers can fork safely.

No background thread reads the worker's messages. Who reads them depends on what the process is doing:

  idle               `serve`, while the event loop runs, if there is one
  a plain function   the function itself, whenever it uses its context. The loop stands still
  a coroutine        the loop, which cancels the coroutine on a stop

A handler that ignores a timeout or cancel is interrupted by a signal, and the process is replaced.
"""

from __future__ import annotations

import os
import sys
import time
import traceback
from collections.abc import Awaitable, Callable, Generator, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from .._errors import StopTimeoutError
from .._registry import registry
from . import calls, databases, signals
from .attempt import POLL_SECONDS, Attempt
from .channel import FROM_WORKER, Channel, Message, flush_output

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

_STOP_ARRIVAL_SECONDS = 0.2


class _SerialAttempt(Attempt):
    def poll(self) -> None:
        # A thread that holds the lock is reading already, and will see the stop.
        if self.receiving.acquire(blocking=False):
            try:
                while not self.has_ended and self.channel.has_message():
                    self._receive()
            finally:
                self.receiving.release()

    def pause(self, max_seconds: float) -> None:
        time.sleep(min(max_seconds, POLL_SECONDS))

    def log(self, stream: str, text: str) -> None:
        if not self.has_ended:
            print(text, end="", file=getattr(sys, f"__{stream}__"))

    def receive_reply(self) -> Message:
        while (message := self._receive())["type"] != "reply":
            pass
        return message

    def _receive(self) -> Message:
        message = self.channel.receive_or_exit()
        self.on_message(message)
        return message


class _Interruptible(Generator[Any, Any, Any]):
    """Wraps a coroutine, so that any exception can be raised where the coroutine is waiting.

    asyncio itself can only raise CancelledError there. If `error` is set before the asyncio task is
    cancelled, `throw` raises that error instead.
    """

    def __init__(self, work: Awaitable[Any]) -> None:
        self._steps = work.__await__()
        self.error: BaseException | None = None

    async def run(self) -> Any:
        return await self

    def __await__(self) -> Generator[Any, Any, Any]:
        return self

    def send(self, value: Any) -> Any:
        return self._steps.send(value)

    def throw(self, kind: Any, value: Any = None, _: Any = None) -> Any:
        error, self.error = self.error, None
        if error:
            return self._steps.throw(error)
        return self._steps.throw(kind if value is None else value)


def _print_awaits(work: Any) -> None:
    """Prints where a coroutine is waiting, which the stacks of the threads do not show."""
    frames = []
    while (frame := getattr(work, "cr_frame", None)) is not None:
        frames.append((frame, frame.f_lineno))
        work = work.cr_await
    lines = traceback.StackSummary.extract(frames).format()
    if lines:
        print("Coroutine (most recent call last):\n", *lines, sep="", end="", file=sys.stderr)


class SerialRunner:
    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._attempt: Attempt | None = None
        self._loop: AbstractEventLoop | None = None
        signals.on_interrupt(self._interrupt)
        if any(map(calls.is_async, registry.handlers)):
            self._open_loop()

    def serve(self) -> None:
        while (message := self._receive()) is not None:
            if message["type"] == "run":
                self._run(_SerialAttempt(self._channel, message))

    def _receive(self) -> Message | None:
        """Waits for the worker's next message.

        The event loop runs meanwhile, so that an HTTP session that the handlers keep between tasks
        notices when its server closes a connection.
        """
        loop = self._loop
        if loop is not None and not loop.is_closed() and not loop.is_running():
            self._run_until_message(loop)
        return self._channel.receive()

    def _run_until_message(self, loop: AbstractEventLoop) -> None:
        from .loop import run_until_stopped

        is_stopping = False

        def stop() -> None:
            nonlocal is_stopping
            # uvloop queues each stop, so a second one would end the run of the next task.
            if not is_stopping:
                is_stopping = True
                loop.stop()

        with self._on_message(loop, stop):
            # Run the loop at least once, because events may have piled up during a plain function.
            loop.call_soon(stop)
            run_until_stopped(loop)
            while not self._channel.has_message():
                is_stopping = False
                run_until_stopped(loop)

    def _run(self, attempt: Attempt) -> None:
        try:
            self._attempt = attempt
            if calls.is_async(attempt.run["handler"]):
                outcome = self._await(attempt, calls.call_async(attempt))
            else:
                outcome = calls.call(attempt, lambda work: self._await(attempt, work))
        except BaseException as error:
            if self._channel.is_forked:
                raise
            outcome = calls.encode_failure(attempt, error)

        self._attempt = None
        databases.close_kept()
        flush_output()
        attempt.end(outcome)

    def _interrupt(self) -> None:
        """The signal handler that raises StopTimeoutError in the running handler, at most once."""
        attempt = self._attempt
        if attempt is None:
            return

        # With a short `stopTimeout`, the signal can overtake the message `stop`, so wait for that.
        if attempt.stop_reason is None:
            self._channel.has_message(_STOP_ARRIVAL_SECONDS)
        reason = attempt.notice_stop()
        if reason is not None:
            self._attempt = None
            raise StopTimeoutError(reason)

    def _open_loop(self) -> AbstractEventLoop:
        # PERF: a file without coroutines does not pay for the import of asyncio.
        from .loop import open_loop

        if self._loop is None or self._loop.is_closed():
            self._loop = open_loop()
        return self._loop

    @contextmanager
    def _on_message(self, loop: AbstractEventLoop, callback: Callable[[], object]) -> Iterator[None]:
        loop.add_reader(FROM_WORKER, callback)
        # uvloop's `add_reader` makes the pipe non-blocking, but the channel needs blocking reads.
        os.set_blocking(FROM_WORKER, True)
        try:
            yield
        finally:
            loop.remove_reader(FROM_WORKER)

    def _await(self, attempt: Attempt, work: Awaitable[Any]) -> Any:
        """Runs the event loop until `work` has ended, and returns its result."""
        import asyncio

        from .loop import cancel_on_stop

        loop = self._open_loop()
        asyncio.set_event_loop(loop)
        interruptible = _Interruptible(cancel_on_stop(attempt, work))
        task = loop.create_task(interruptible.run())

        with self._on_message(loop, attempt.poll):
            try:
                return loop.run_until_complete(task)
            except StopTimeoutError as error:
                _print_awaits(work)
                interruptible.error = error
                raise
            finally:
                # An interrupt, or a sys.exit() in another asyncio task, ends the loop before the handler.
                if task.cancel():
                    loop.run_until_complete(asyncio.wait([task]))
