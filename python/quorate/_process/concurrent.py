"""Runs many tasks at once in one process, with these threads:

  the main thread   runs the event loop, with all `async` handlers
  a pool            runs each plain function in a thread
  the reader        takes all messages, and never runs a handler's code or writes to the channel

So a coroutine that blocks the loop in `set_checkpoint` still gets its reply. Each attempt has a copy
of the context variables as they were after the handlers were imported. The variable `current_attempt`
says whose log a `print` belongs to.
"""

from __future__ import annotations

import asyncio
import contextvars
import os
import sys
import threading
import traceback
from collections.abc import Awaitable
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from typing import Any

from . import calls
from .attempt import POLL_SECONDS, Attempt, current_attempt
from .channel import Channel, Message, flush_output, split_log
from .loop import cancel_on_stop, open_loop, run_until_stopped

_SPARE_THREADS = 32


class _ConcurrentAttempt(Attempt):
    def __init__(self, channel: Channel, run: Message) -> None:
        super().__init__(channel, run)
        self.replies: SimpleQueue[Message] = SimpleQueue()
        self.task: asyncio.Task[None] | None = None
        """Keeps the asyncio task alive, because the event loop has only a weak reference to it."""
        self._stopped = threading.Event()

    def stop(self, reason: str) -> None:
        super().stop(reason)
        self._stopped.set()

    def end(self, outcome: bytes) -> None:
        super().end(outcome)
        self.task = None
        self._stopped.set()

    def poll(self) -> None:
        """Does nothing, because the reader thread keeps `stop_reason` up to date."""

    def pause(self, max_seconds: float) -> None:
        # The stop of a single item does not set the event, so a batch has to poll.
        self._stopped.wait(min(max_seconds, POLL_SECONDS if self.items else 3600))

    def log(self, stream: str, text: str) -> bool:
        """Returns False if the text could not be sent, so that the caller must print it."""
        if self.channel.is_forked:
            return False

        for part in split_log(text):
            if not self.send(self.encode("log", "the output", stream=stream, text=part)):
                return False
        return True

    def receive_reply(self) -> Message:
        return self.replies.get()


def _route_output(name: str) -> None:
    """Sends what an attempt writes to the stream `name` (stdout or stderr) to that attempt's log.

    The stream is changed in place, because the handlers of `logging` already refer to it.
    """
    stream = getattr(sys, f"__{name}__")
    write_to_worker = stream.write

    def write(text: str) -> Any:
        attempt = current_attempt.get()
        if attempt is not None and isinstance(text, str) and attempt.log(name, text):
            return len(text)
        return write_to_worker(text)

    stream.write = write


class ConcurrentRunner:
    def __init__(self, channel: Channel, concurrency: int) -> None:
        self._channel = channel
        self._loop = open_loop(concurrency + _SPARE_THREADS)
        self._threads = ThreadPoolExecutor(concurrency, "quorate-task")
        self._variables = contextvars.copy_context()
        self._attempts: dict[int, _ConcurrentAttempt] = {}
        self._is_open = True
        _route_output("stdout")
        _route_output("stderr")

    def serve(self) -> None:
        threading.Thread(target=self._read, name="quorate-reader", daemon=True).start()
        while self._is_open:
            run_until_stopped(self._loop)

    def _read(self) -> None:
        try:
            while (message := self._channel.receive()) is not None:
                self._on_message(message)
        except BaseException:
            # For example, no more threads can be started. Without a reader, all tasks would hang.
            traceback.print_exc()
            os._exit(1)

        self._is_open = False
        self._loop.call_soon_threadsafe(self._loop.stop)

    def _on_message(self, message: Message) -> None:
        if message["type"] == "run":
            self._start(_ConcurrentAttempt(self._channel, message))
        elif attempt := self._attempts.get(message.get("epoch", 0)):
            if message["type"] == "reply":
                attempt.replies.put(message)
            else:
                attempt.on_message(message)

    def _start(self, attempt: _ConcurrentAttempt) -> None:
        def create_task() -> None:
            attempt.task = self._loop.create_task(self._run_async(attempt))

        self._attempts[attempt.run["epoch"]] = attempt
        variables = self._variables.copy()
        if calls.is_async(attempt.run["handler"]):
            self._loop.call_soon_threadsafe(create_task, context=variables)
        else:
            self._threads.submit(variables.run, self._run, attempt)

    def _run(self, attempt: Attempt) -> None:
        def run_on_loop(work: Awaitable[Any]) -> Any:
            return asyncio.run_coroutine_threadsafe(cancel_on_stop(attempt, work), self._loop).result()

        current_attempt.set(attempt)
        try:
            outcome = calls.call(attempt, run_on_loop)
        except BaseException as error:
            outcome = self._encode_failure(attempt, error)
        self._end(attempt, outcome)

    async def _run_async(self, attempt: Attempt) -> None:
        try:
            outcome = await cancel_on_stop(attempt, calls.call_async(attempt))
        except BaseException as error:
            outcome = self._encode_failure(attempt, error)

        # If a request is still open, `_end` waits for the reply, which must not block the event loop.
        if attempt.receiving.locked():
            self._threads.submit(self._end, attempt, outcome)
        else:
            self._end(attempt, outcome)

    def _encode_failure(self, attempt: Attempt, error: BaseException) -> bytes:
        # A forked child must not go on with the tasks of its parent.
        if self._channel.is_forked:
            code = (error.code or 0) if isinstance(error, SystemExit) else 1
            os._exit(code if isinstance(code, int) else 1)
        return calls.encode_failure(attempt, error)

    def _end(self, attempt: Attempt, outcome: bytes) -> None:
        flush_output()
        attempt.end(outcome)
        del self._attempts[attempt.run["epoch"]]
