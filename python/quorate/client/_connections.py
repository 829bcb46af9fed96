"""Keep-alive connections to managers, and whom to trust.

A token can end in the fingerprint of its cluster's CA. The client then fetches the CAs over an
unverified connection, which carries no secret, and trusts only the one with that fingerprint. With
any other token it trusts the CAs of the system. src/client/access/trust.ts has the same rules.
"""

from __future__ import annotations

import hashlib
import json
import re
import selectors
import ssl
import time
import weakref
from collections import deque
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

from .._errors import QuorateError
from ._sockets import Dialer

_CLUSTER_NAME = "manager.quorate.internal"
_MAX_CA_BYTES = 256 << 10
_MAX_IDLE_CONNECTIONS = 16
# Firewalls silently drop idle connections. A call on such a connection would wait for its timeout.
_MAX_IDLE_SECONDS = 30


def _find_ca_choice(token: str | None) -> str | None:
    """Returns the end of a token: a CA's fingerprint, "system", or None for a cluster without TLS."""
    match = re.fullmatch(r"quorate_\w+_([0-9a-f]{32}|system)", token or "")
    return match[1] if match else None


def to_base_url(address: str, token: str | None) -> str:
    default_scheme = "https" if _find_ca_choice(token) else "http"
    url = address if "://" in address else f"{default_scheme}://{address}"

    # `urlsplit` and `port` raise ValueError for a malformed address.
    with suppress(ValueError):
        parts = urlsplit(url)
        has_host = (parts.hostname or "").strip(".") != ""
        if parts.scheme in ("http", "https") and has_host and parts.port != 0:
            return parts.geturl().rstrip("/")
    raise ValueError(f"managers: expected HOST:PORT, or a URL with http:// or https://, got {address!r}")


class Connections:
    """A pool of connections, which threads may share. Each connection serves one call at a time."""

    def __init__(self, urls: list[str], token: str | None) -> None:
        choice = _find_ca_choice(token)
        self._needs_tls = choice is not None
        self._fingerprint = None if choice == "system" else choice
        self._context: ssl.SSLContext | None = None
        self._dialer = Dialer()
        self._idle: dict[str, deque[tuple[HTTPConnection, float]]] = {url: deque() for url in urls}

        # `close` also runs when the pool is garbage collected, and `close.alive` is False afterwards.
        # Closing sends no byte, so a forked child does not disturb the connections of its parent.
        self.close = weakref.finalize(self, _close_all, list(self._idle.values()))

    @property
    def pins_ca(self) -> bool:
        """Whether only the CA of one cluster is trusted."""
        return self._fingerprint is not None

    def take(self, url: str, connect_seconds: float) -> HTTPConnection:
        """Returns an idle connection, or else a new connection. Pass it to `release` after the call.

        Raises OSError or HTTPException, or a QuorateError if this address can never work.
        """
        # `pop` raises IndexError when no idle connection is left.
        with suppress(IndexError):
            while True:
                connection, since = self._idle[url].pop()
                if time.monotonic() - since < _MAX_IDLE_SECONDS and not _was_closed(connection):
                    return connection
                connection.close()

        try:
            return self._connect(url, connect_seconds)
        except ssl.SSLCertVerificationError as error:
            raise _untrusted(f"its certificate is not trusted: {error.verify_message}") from None
        except ssl.SSLError as error:
            if error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
                raise QuorateError("it has no TLS: write http://", code="wrongScheme") from None
            raise

    def release(self, url: str, connection: HTTPConnection) -> None:
        is_reusable = connection.sock is not None and self.close.alive
        if is_reusable and len(self._idle[url]) < _MAX_IDLE_CONNECTIONS:
            self._idle[url].append((connection, time.monotonic()))
        else:
            connection.close()

    def close_idle(self, url: str, unused_since: float) -> None:
        """Closes the idle connections, except for those that have been in use after `unused_since`."""
        idle = self._idle[url]
        with suppress(IndexError):
            # The connection that has been idle for longest is on the left.
            while idle[0][1] <= unused_since:
                idle.popleft()[0].close()

    def _connect(self, url: str, seconds: float) -> HTTPConnection:
        if url.startswith("http:"):
            if self._needs_tls:
                raise QuorateError(
                    "the token is for a cluster with TLS, so it was not sent in plain text: write https://. "
                    "If the managers run without TLS, remove the last _ of the token and what follows it",
                    code="wrongScheme",
                )
            return _open(self._dialer, url, seconds, None)
        if self._fingerprint is None:
            self._context = self._context or ssl.create_default_context()
            return _open(self._dialer, url, seconds, self._context)

        # The host name is ignored, because the cluster's CA issues server certificates only to managers.
        self._context = self._context or _fetch_ca(self._dialer, url, self._fingerprint, seconds)
        connection = _open(self._dialer, url, seconds, self._context, _CLUSTER_NAME)
        if not _is_manager(connection.sock):
            connection.close()
            raise _untrusted("its certificate is not that of a manager")
        return connection


def _request_cas(dialer: Dialer, url: str, seconds: float, context: ssl.SSLContext) -> tuple[int, bytes]:
    """Asks for the cluster's CAs without a token, and returns the status and the body of the response."""
    with closing(_open(dialer, url, seconds, context)) as connection:
        connection.request("GET", f"{urlsplit(url).path}/v1/ca")
        with connection.getresponse() as response:
            return response.status, response.read(_MAX_CA_BYTES)


def _open(
    dialer: Dialer, url: str, seconds: float, context: ssl.SSLContext | None, server_name: str | None = None
) -> HTTPConnection:
    """Uses TLS if there is a context. `server_name` defaults to the host in the URL."""
    netloc = urlsplit(url).netloc
    connection = HTTPConnection(netloc) if context is None else HTTPSConnection(netloc, context=context)
    connection.sock = dialer.connect(connection.host, connection.port, seconds)
    if context is None:
        return connection

    try:
        connection.sock = context.wrap_socket(connection.sock, server_hostname=server_name or connection.host)
    except BaseException:
        connection.close()
        raise
    return connection


def _is_manager(sock: Any) -> bool:
    certificate = sock.getpeercert()
    uris = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "URI"]
    return any(re.fullmatch(r"quorate:[^/]+/manager/[^/]+", uri) for uri in uris)


def _close_all(lists: list[deque[tuple[HTTPConnection, float]]]) -> None:
    for idle in lists:
        with suppress(IndexError):
            while True:
                idle.pop()[0].close()


def _was_closed(connection: HTTPConnection) -> bool:
    """An idle connection becomes readable when the server closes it."""
    # PERF: epoll needs four system calls where poll needs one, and threads compete for the GIL after each.
    with getattr(selectors, "PollSelector", selectors.DefaultSelector)() as selector:
        selector.register(connection.sock, selectors.EVENT_READ)
        return bool(selector.select(0))


def _untrusted(detail: str) -> QuorateError:
    return QuorateError(detail, code="certificateUntrusted")


def _create_context(mode: ssl.VerifyMode) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.check_hostname = False
    context.verify_mode = mode
    return context


def _fetch_ca(dialer: Dialer, url: str, fingerprint: str, seconds: float) -> ssl.SSLContext:
    """Downloads the cluster's CAs, and returns a context that trusts the CA with this fingerprint."""
    status, body = _request_cas(dialer, url, seconds, _create_context(ssl.CERT_NONE))
    if status == 401:
        raise _untrusted("it is a proxy that ends TLS: use a token from quorate tokens create --system-ca")
    if status != 200:
        raise ConnectionError(f"it did not return the CAs of its cluster (status {status})")

    # An untrusted server can send anything.
    with suppress(Exception):
        for certificate in map(ssl.PEM_cert_to_DER_cert, json.loads(body)["certificates"]):
            if hashlib.sha256(certificate).hexdigest()[:32] == fingerprint:
                context = _create_context(ssl.CERT_REQUIRED)
                context.load_verify_locations(cadata=certificate)
                return context

    raise _untrusted(
        f"it does not know the CA that the token names ({fingerprint}): it belongs to another cluster, "
        "or its cluster has removed that CA, and you need a new token"
    )
