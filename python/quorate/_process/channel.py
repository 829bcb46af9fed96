"""The two pipes between this process and its worker. Each message is one line of JSON."""

from __future__ import annotations

import base64
import json
import os
import select
import sys
import threading
from collections import deque
from contextlib import suppress
from typing import Any

from .._errors import NonRetryableError
from .._json import BYTES, check_distinct_keys, encode_json

# The file descriptors of the pipes.
FROM_WORKER, TO_WORKER = 3, 4
MAX_LINE_BYTES = 8 << 20
_MAX_LOG_CHARS = 1 << 16

Message = dict[str, Any]


class Channel:
    """Any thread may send, but only one thread at a time may receive."""

    def __init__(self) -> None:
        self.sending = threading.RLock()
        self._pid = os.getpid()
        self._received = bytearray()
        self._unsent: deque[bytes] = deque()
        self._is_writing = False
        for descriptor in (FROM_WORKER, TO_WORKER):
            os.set_inheritable(descriptor, False)

    @property
    def is_forked(self) -> bool:
        return os.getpid() != self._pid

    def check_owner(self) -> None:
        if self.is_forked:
            raise RuntimeError("a context works only in the process of its handler, not in a forked one")

    def send(self, line: bytes) -> None:
        with self.sending:
            self._unsent.append(line)
            # A finalizer or signal handler can print while its thread is in the middle of a line.
            # The interrupted call will then write the new line too.
            if self._is_writing:
                return
            try:
                self._is_writing = True
                while self._unsent:
                    rest = memoryview(self._unsent.popleft())
                    while rest:
                        written = os.write(TO_WORKER, rest)
                        rest = rest[written:]
            finally:
                self._is_writing = False

    def has_message(self, wait_seconds: float = 0) -> bool:
        return bool(self._received or select.select([FROM_WORKER], [], [], wait_seconds)[0])

    def receive(self) -> Message | None:
        """Waits for a message. Returns None if the worker sends no more."""
        while (end := self._received.find(b"\n")) < 0:
            chunk = os.read(FROM_WORKER, 1 << 16)
            if not chunk:
                return None
            self._received += chunk

        message: Message = json.loads(self._received[:end])
        del self._received[: end + 1]
        return message

    def receive_or_exit(self) -> Message:
        """Like `receive`, for a message that is missing only if the worker has died."""
        message = self.receive()
        if message is None:
            os._exit(1)
        return message


def pack(value: Any) -> Message:
    """Returns the field that carries a value in a message. Bytes are sent as base64."""
    if isinstance(value, BYTES):
        return {"bytes": base64.b64encode(bytes(value)).decode()}
    return {"value": value}


def unpack(message: Message, default: Any = None) -> Any:
    return base64.b64decode(message["bytes"]) if "bytes" in message else message.get("value", default)


def encode_line(message: Message, subject: str) -> bytes:
    """Encodes a message, or raises a NonRetryableError about `subject`, such as "the checkpoint"."""
    try:
        line = encode_json(message)
        check_distinct_keys(line)
    except Exception as error:
        raise NonRetryableError(f"{subject} cannot be written as JSON: {error}") from None

    if len(line) > MAX_LINE_BYTES:
        raise NonRetryableError(f"{subject} is too large, with {len(line)} bytes: store it elsewhere")
    return line + b"\n"


def split_log(text: str) -> list[str]:
    """Splits output into parts that each fit into a message."""
    return [text[start : start + _MAX_LOG_CHARS] for start in range(0, len(text), _MAX_LOG_CHARS)]


def flush_output() -> None:
    for stream in (sys.stdout, sys.stderr):
        with suppress(Exception):
            stream.flush()
