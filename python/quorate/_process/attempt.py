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

current_attempt: ContextVar[Attempt | None] = ContextVar("quorate_attempt", default=None)


class Attempt(ABC):
    """The state behind a context. It has at most one open request, and sends nothing after its end."""

    def __init__(self, channel: Channel, run: Message) -> None:
        self.channel = channel
        self.run = run
        self.stop_reason: str | None = None
        self.has_noticed_stop = False
        """If so, the handler may have left work undone, and its result does not count."""
        self.has_ended = False
        self.on_stop: Callable[[], object] = lambda: None
        self.thread_calls: set[Future[Any]] = set()
        """What its coroutines have handed to threads, where a cancel does not reach."""
        self.receiving = threading.Lock()
        self._caller: Executor | None = None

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
        """The caller holds `receiving`."""

    def stop(self, reason: str) -> None:
        self.stop_reason = reason
        self.on_stop()

    def notice_stop(self) -> str | None:
        if self.has_ended:
            return self.stop_reason or "superseded"
        self.channel.check_owner()
        self.poll()
        if (reason := self.stop_reason) is not None:
            self.has_noticed_stop = True
        return reason

    def encode(self, type: str, subject: str, **fields: Any) -> bytes:
        return encode_line({"type": type, "epoch": self.run["epoch"], **fields}, subject)

    def send(self, line: bytes) -> bool:
        """Returns False if it is too late."""
        self.channel.check_owner()
        with self.channel.sending:
            if not self.has_ended:
                self.channel.send(line)
            return not self.has_ended

    def call(self, request: bytes) -> Message:
        self.channel.check_owner()
        with self.receiving:
            if not self.send(request):
                raise StoppedError("superseded")
            reply = self.receive_reply()
        self.poll()
        return reply

    def call_in_thread(self, call: Callable[[], _Value]) -> Awaitable[_Value]:
        """One thread for each attempt keeps the order of its calls."""
        import asyncio
        from concurrent.futures import ThreadPoolExecutor

        self.channel.check_owner()
        with self.channel.sending:
            if self.has_ended:
                raise StoppedError("superseded")
            self._caller = self._caller or ThreadPoolExecutor(1, "quorate-context")
            return asyncio.wrap_future(self._caller.submit(call))

    def end(self, outcome: bytes) -> None:
        """Waits for the reply to an open request."""
        with self.receiving, self.channel.sending:
            self.has_ended = True
            self.channel.send(outcome)
        if self._caller is not None:
            self._caller.shutdown(wait=False)
        # It refers to the asyncio task, which would keep the input until a full collection.
        self.on_stop = lambda: None
