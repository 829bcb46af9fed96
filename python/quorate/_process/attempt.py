from __future__ import annotations

import threading
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, TypeVar

from .._errors import StoppedError
from .channel import Channel, Message, encode_line

if TYPE_CHECKING:
    from concurrent.futures import Executor, Future

_Value = TypeVar("_Value")

POLL_SECONDS = 0.02

current_attempt: ContextVar[Attempt | None] = ContextVar("quorate_attempt", default=None)


class Attempt(ABC):
    """One run of a handler, through which the handler's Context talks to the worker.

    An attempt begins with the worker's message `run`, and ends when `end` sends its outcome. In
    between, the handler can send requests, such as for a checkpoint, and the worker can ask the
    attempt to stop. At most one request is open at a time, and nothing is sent after the end.

    serial.py and concurrent.py each have a subclass, because they receive messages differently.
    """

    def __init__(self, channel: Channel, run: Message) -> None:
        self.channel = channel
        self.run = run
        self.items = [channel.receive_or_exit() for _ in range(run.get("items", 0))]
        """For a batch, the messages with the input and the context of each item, which follow `run`."""
        self.stopped_items: dict[int, str] = {}
        """Why single items of the batch must stop, by their index."""
        self.stop_reason: str | None = None
        self.has_noticed_stop = False
        """A handler that has seen the stop may have left work undone, so its result does not count."""
        self.has_ended = False
        self.on_stop: Callable[[], object] = lambda: None
        self.thread_calls: set[Future[Any]] = set()
        """The handler's unfinished calls of `asyncio.to_thread`, which a cancel cannot interrupt."""
        self.receiving = threading.Lock()
        """Held by the thread that reads this attempt's messages or waits for a reply."""
        self._call_thread: Executor | None = None

    @abstractmethod
    def poll(self) -> None:
        """Brings `stop_reason` up to date."""

    @abstractmethod
    def pause(self, max_seconds: float) -> None:
        """Sleeps until it is worth looking for a stop again."""

    @abstractmethod
    def log(self, stream: str, text: str) -> object:
        """Writes to the task's log, unless the attempt has ended."""

    @abstractmethod
    def receive_reply(self) -> Message:
        """Waits for the reply to the open request. The caller must hold `receiving`."""

    def on_message(self, message: Message) -> None:
        if message["type"] == "stop":
            self.stop(message["reason"])
        elif message["type"] == "stopItem":
            self.stopped_items[message["item"]] = message["reason"]

    def stop(self, reason: str) -> None:
        self.stop_reason = reason
        self.on_stop()

    def notice_stop(self) -> str | None:
        """Returns why the attempt must stop, or None. Records that the handler has seen the stop."""
        if self.has_ended:
            return self.stop_reason or "superseded"
        self.channel.check_owner()
        self.poll()
        reason = self.stop_reason
        if reason is not None:
            self.has_noticed_stop = True
        return reason

    def encode(self, type: str, subject: str, **fields: Any) -> bytes:
        return encode_line({"type": type, "epoch": self.run["epoch"], **fields}, subject)

    def send(self, line: bytes) -> bool:
        """Sends a line to the worker. Returns False without sending if the attempt has ended."""
        self.channel.check_owner()
        with self.channel.sending:
            if not self.has_ended:
                self.channel.send(line)
            return not self.has_ended

    def call(self, request: bytes) -> Message:
        """Sends a request to the worker, and blocks until the reply arrives."""
        self.channel.check_owner()
        with self.receiving:
            if not self.send(request):
                raise StoppedError("superseded")
            reply = self.receive_reply()
        self.poll()
        return reply

    def call_in_thread(self, call: Callable[[], _Value]) -> Awaitable[_Value]:
        """Makes a blocking call awaitable. An attempt's calls share one thread, and so stay in order."""
        import asyncio
        from concurrent.futures import ThreadPoolExecutor

        self.channel.check_owner()
        with self.channel.sending:
            if self.has_ended:
                raise StoppedError("superseded")
            self._call_thread = self._call_thread or ThreadPoolExecutor(1, "quorate-context")
            return asyncio.wrap_future(self._call_thread.submit(call))

    def end(self, outcome: bytes) -> None:
        """Sends the outcome. If another thread has an open request, waits for that reply first."""
        with self.receiving, self.channel.sending:
            self.has_ended = True
            self.channel.send(outcome)

        if self._call_thread is not None:
            self._call_thread.shutdown(wait=False)
        # The callback refers to the asyncio task. That reference cycle would keep the input in
        # memory until the next full garbage collection.
        self.on_stop = lambda: None
