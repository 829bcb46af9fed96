"""Opens TCP connections within a time limit that includes the lookup of the host name.

The timeout of `socket.create_connection` does not cover the lookup, and begins again for each
address. A lookup cannot be interrupted, so it runs in a thread, which all tries share.
src/shared/host-names.ts has the same rules.
"""

from __future__ import annotations

import ipaddress
import socket
import threading
import time
from typing import Any


class _Lookup:
    def __init__(self, host: str, port: int) -> None:
        self._host = host
        self._port = port
        self._done = threading.Event()
        self._addresses: list[Any] = []
        self._error: Exception | None = None
        self._fresh_until = 0.0

    @property
    def is_usable(self) -> bool:
        """An answer stays usable for as long as its lookup took, so that a later try can get it."""
        return not self._done.is_set() or time.monotonic() < self._fresh_until

    def start(self) -> None:
        if _is_ip_address(self._host):
            self._run()
            return

        try:
            threading.Thread(target=self._run, name="quorate-lookup", daemon=True).start()
        except RuntimeError:
            # No thread can start while the interpreter shuts down, as in a handler of `atexit`.
            self._run()

    def wait(self, seconds: float) -> list[Any]:
        if not self._done.wait(seconds):
            raise TimeoutError(f"the lookup of {self._host} is still waiting for the name server")
        if self._error is not None:
            raise self._error
        return self._addresses

    def _run(self) -> None:
        started_at = time.monotonic()
        try:
            self._addresses = socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)
            now = time.monotonic()
            self._fresh_until = now + (now - started_at)
        except Exception as error:
            self._error = error
        finally:
            self._done.set()


class Dialer:
    """Threads may share an instance, but a forked child needs its own."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lookups: dict[tuple[str, int], _Lookup] = {}

    def connect(self, host: str, port: int, seconds: float) -> socket.socket:
        """Raises OSError. Each later operation of the socket may take `seconds` again."""
        deadline = time.monotonic() + seconds
        addresses = self._look_up(host, port).wait(seconds)

        failure = OSError(f"{host} has no address")
        for index, address in enumerate(addresses):
            # Each address gets its share of the time, so that a silent address cannot use up all of it.
            share = max(0.001, deadline - time.monotonic()) / (len(addresses) - index)
            try:
                sock = _connect_to(address, share)
            except OSError as error:
                failure = error
            else:
                sock.settimeout(seconds)
                return sock
        raise failure

    def _look_up(self, host: str, port: int) -> _Lookup:
        with self._lock:
            lookup = self._lookups.get((host, port))
            if lookup is not None and lookup.is_usable:
                return lookup
            lookup = self._lookups[host, port] = _Lookup(host, port)
        lookup.start()
        return lookup


def _connect_to(address: Any, seconds: float) -> socket.socket:
    """`address` is an item of the result of `socket.getaddrinfo`."""
    family, kind, protocol, _, target = address
    sock = socket.socket(family, kind, protocol)
    try:
        sock.settimeout(seconds)
        sock.connect(target)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    except BaseException:
        sock.close()
        raise
    return sock


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
