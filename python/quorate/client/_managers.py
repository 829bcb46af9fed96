"""Carries out one call across failovers.

Followers forward calls, so the client stays with one manager until that fails, and then takes the
next. A frozen manager only stays silent. So a try gets two seconds, and twice as many once each
manager has been too slow: a busy cluster must still be able to respond. If a manager has just said that
it is overloaded, a try gets five seconds, because waiting costs that manager less than a further try.

Every call can be repeated, because it carries an id. For a submit, that holds only within the managers'
retry window, after which they may have run the task and forgotten it.
"""

from __future__ import annotations

import json
import random
import socket
import ssl
import time
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from http.client import HTTPException
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

from .._errors import QuorateError
from .._json import encode_json
from ._connections import Connections
from ._overlap import Copy, Overlap

ROUTES = {
    "getLeader": ("GET", "/v1/leader"),
    "submitTask": ("POST", "/v1/tasks"),
    "getTask": ("GET", "/v1/tasks/{id}"),
    "cancelTask": ("POST", "/v1/tasks/{id}/cancel"),
    "signalTask": ("POST", "/v1/tasks/{id}/signal"),
    "pollWaits": ("POST", "/v1/waits"),
    "submitWorkflow": ("POST", "/v1/workflows"),
    "getWorkflow": ("GET", "/v1/workflows/{id}"),
    "listWorkflowTasks": ("GET", "/v1/workflows/{id}/tasks"),
    "upsertSchedule": ("POST", "/v1/schedules"),
    "listSchedules": ("GET", "/v1/schedules"),
    "getSchedule": ("GET", "/v1/schedules/{id}"),
    "removeSchedule": ("DELETE", "/v1/schedules/{id}"),
    "pauseSchedule": ("POST", "/v1/schedules/{id}/pause"),
    "resumeSchedule": ("POST", "/v1/schedules/{id}/resume"),
    "triggerSchedule": ("POST", "/v1/schedules/{id}/run"),
}
RETRYABLE_CODES = frozenset(
    [
        "overloaded",
        "noLeader",
        "outcomeUnknown",
        "shuttingDown",
        "notBootstrapped",
        "wrongCluster",
        "staleTimeline",
    ]
)
DONE_BY_EARLIER_TRY = {
    "submitTask": "taskFinished",
    "submitWorkflow": "taskFinished",
    "removeSchedule": "scheduleNotFound",
}
"""After a try without a response, these refusals mean that it was carried out."""

_FIRST_TRY_SECONDS = 2.0
_BUSY_TRY_SECONDS = 5.0
# The cluster counts as overloaded for this long after a manager has said so.
_BUSY_SECONDS = 5.0
_MIN_BYTES_PER_SECOND = 250_000
_MIN_PAUSE_SECONDS, _MAX_PAUSE_SECONDS = 0.025, 1.0
_USABLE_WINDOW_SHARE = 0.9
# A manager of 0.5.0 can refuse a valid request after a large response: findings/node-https-parser-paused.sh.
_PARSER_PAUSED = "this is not a valid HTTP/1.1 request"
# The application may have seeded the global generator.
_random = random.SystemRandom()


class _WindowPassedError(QuorateError):
    """An unknown outcome that must not be tried again."""


class _TryFailed(Exception):
    """Another try may succeed. `refusal` is what to report if no manager has ever responded."""

    def __init__(self, detail: object, *, refusal: str | None = None) -> None:
        super().__init__(str(detail) or repr(detail))
        self.was_slow = isinstance(detail, socket.timeout)
        self.refusal = refusal


@dataclass
class _Call:
    route: str
    path: str
    deadline: float
    body: bytes | None = None
    query: dict[str, Any] = field(default_factory=dict)
    waits_until: float | None = None
    try_seconds: float = _FIRST_TRY_SECONDS
    unanswered_since: float | None = None
    """When the first try was sent that may have been carried out."""

    def limit(self, seconds: float) -> float:
        return max(0.001, min(seconds, self.deadline - time.monotonic()))


class Managers:
    """Threads may share it."""

    def __init__(self, urls: list[str], token: str | None, timeout: float) -> None:
        self.connections = Connections(urls, token)
        self.answered_at = 0.0
        """When a call has last succeeded, by `time.monotonic`."""
        self._urls = urls
        self._timeout = timeout
        self._headers = {"authorization": f"Bearer {token}"} if token else {}
        self._current = 0
        self._busy_until = 0.0
        self.has_had_contact = False
        """Whether a manager has ever responded, even with an error."""
        self.may_be_balanced = len(urls) == 1
        """Whether the address may be that of a load balancer in front of several managers."""
        self._overlap = Overlap()
        self._retry_window: float | None = None

    def call(
        self,
        route: str,
        id: str = "",
        body: dict[str, Any] | None = None,
        *,
        cursor: str | None = None,
        wait: float | None = None,
    ) -> Any:
        """Returns the response, or None in the cases of DONE_BY_EARLIER_TRY. `wait` makes it a long poll."""
        try:
            data = None if body is None else encode_json(body)
        except (TypeError, ValueError) as error:
            raise QuorateError(
                f"the request cannot be written as JSON: {error}", code="invalidRequest"
            ) from None
        if not id and "{id}" in ROUTES[route][1]:
            raise QuorateError(f"{route}: expected an id, got {id!r}", code="invalidRequest")
        now = time.monotonic()
        path = ROUTES[route][1].format(id=quote(str(id), safe=""))
        query = {} if cursor is None else {"cursor": cursor}
        waits_until = None if wait is None else now + wait
        return self._repeat(
            _Call(route, path, (waits_until or now) + self._timeout, data, query, waits_until)
        )

    def _repeat(self, call: _Call) -> Any:
        failures: dict[str, Exception] = {}
        index, tries, slow_tries = self._current, 0, 0
        while True:
            url, pause, code = self._urls[index], 0.0, "noLeader"
            if time.monotonic() < self._busy_until:
                call.try_seconds = max(call.try_seconds, _BUSY_TRY_SECONDS)
            try:
                return self._try(url, call)
            except QuorateError as error:
                if call.unanswered_since is not None and error.code == DONE_BY_EARLIER_TRY.get(call.route):
                    return None
                if error.code not in RETRYABLE_CODES or isinstance(error, _WindowPassedError):
                    raise
                failures[url] = error
                if error.code == "overloaded":
                    pause, code = error.retry_after or _MIN_PAUSE_SECONDS, error.code
            except _TryFailed as error:
                failures[url] = error
                slow_tries += error.was_slow
            tries += 1
            if code != "overloaded":
                following = (index + 1) % len(self._urls)
                if self._current == index:
                    self._current = following
                index = following
            if pause or tries % len(self._urls) == 0:
                self._check_setup(failures)
                longest = min(_MAX_PAUSE_SECONDS, _MIN_PAUSE_SECONDS * 2 ** min(tries // len(self._urls), 10))
                time.sleep(call.limit(pause + longest * _random.uniform(0.5, 1)))
            call.try_seconds = _FIRST_TRY_SECONDS * 2 ** (slow_tries // len(self._urls))
            if time.monotonic() >= call.deadline:
                raise self._give_up(call, code, failures)

    def _check_setup(self, failures: dict[str, Exception]) -> None:
        """A proxy that is starting can look like a wrong setup, so this holds only at first contact."""
        if not self.has_had_contact and all(isinstance(failures.get(url), _TryFailed) for url in self._urls):
            for url, error in failures.items():
                if isinstance(error, _TryFailed) and error.refusal is not None:
                    raise QuorateError(f"{url}: {error}", code=error.refusal)

    def _give_up(self, call: _Call, code: str, failures: dict[str, Exception]) -> QuorateError:
        method = ROUTES[call.route][0]
        if call.unanswered_since is not None and method != "GET" and call.route != "pollWaits":
            code, advice = "outcomeUnknown", "It may have been carried out: repeat it with the same id"
        elif call.waits_until is not None and self._are_all_foreign(failures):
            code, advice = "certificateUntrusted", "Check that these are the managers of the task's cluster"
        elif code == "overloaded":
            advice = "Send less, or try again later"
        else:
            advice = "Check that a majority of the managers runs and can be reached"
        seen = "; ".join(f"{url}: {error}" for url, error in failures.items())
        return QuorateError(
            f"{method} {call.path} failed for {self._timeout} s ({seen}). {advice}", code=code
        )

    def _are_all_foreign(self, failures: dict[str, Exception]) -> bool:
        """Under the system's CAs, a wrong certificate may be the default one of a proxy that is starting."""
        refusals = {getattr(failures.get(url), "refusal", None) for url in self._urls}
        return self.connections.pins_ca and refusals <= {"certificateUntrusted", "wrongScheme"}

    def _check_retry_window(self, url: str, call: _Call) -> None:
        if call.unanswered_since is None or not call.route.startswith("submit"):
            return
        if self._retry_window is None:
            question = _Call("getLeader", ROUTES["getLeader"][1], call.deadline, try_seconds=call.try_seconds)
            self._retry_window = self._try(url, question)["retryWindowMs"] / 1000
        if time.monotonic() - call.unanswered_since > _USABLE_WINDOW_SHARE * self._retry_window:
            raise _WindowPassedError(
                "the submit may have been carried out. It is not repeated, because the managers may forget "
                f"a task after {self._retry_window} s: see --retry-window",
                code="outcomeUnknown",
            )

    def _try(self, url: str, call: _Call) -> Any:
        if call.route != "pollWaits" or not self.may_be_balanced:
            return self._try_once(url, call)
        # A request without a set is answered at once, even if it asks to wait.
        held_until = call.waits_until if "set" in json.loads(call.body or "{}") else None
        return self._overlap.call(
            lambda copy: self._try_once(url, replace(call), copy),
            held_until,
            is_wanted=lambda: self.connections.close.alive and time.monotonic() < call.deadline,
        )

    def _try_once(self, url: str, call: _Call, copy: Copy | None = None) -> Any:
        self._check_retry_window(url, call)
        unanswered_before = call.unanswered_since
        status, text = self._exchange(url, call, copy)
        try:
            body = json.loads(text)
        except ValueError:
            body = None
        if not isinstance(body, dict) or (status != 200 and not {"code", "detail"} <= body.keys()):
            raise _explain_proxy(status)
        self.has_had_contact = True
        if status == 200:
            self.answered_at = time.monotonic()
            return body
        if body["code"] != "outcomeUnknown":
            call.unanswered_since = unanswered_before
        if body["detail"] == _PARSER_PAUSED:
            raise _TryFailed(body["detail"])
        raise to_error(body)

    def _exchange(self, url: str, call: _Call, copy: Copy | None) -> tuple[int, bytes]:
        try:
            connection = self.connections.take(url, call.limit(call.try_seconds / 2))
        except QuorateError as error:
            raise _TryFailed(error, refusal=error.code) from None
        except (OSError, HTTPException) as error:
            raise _TryFailed(error) from None
        query, seconds = dict(call.query), call.try_seconds + len(call.body or b"") / _MIN_BYTES_PER_SECOND
        if call.waits_until is not None:
            # Only the rest of its time, so that it ends even if a proxy keeps cutting it.
            wait = max(0.001, call.waits_until - time.monotonic())
            query["wait"], seconds = f"{round(wait * 1000)}ms", seconds + wait
        target = urlsplit(url).path + call.path + (f"?{urlencode(query)}" if query else "")
        headers = {**self._headers, **({"content-type": "application/json"} if call.body else {})}
        headers["x-quorate-timeout-ms"] = str(round(1000 * call.limit(call.try_seconds)))
        call.unanswered_since = call.unanswered_since or time.monotonic()
        try:
            connection.sock.settimeout(call.limit(seconds))
            with nullcontext() if copy is None else copy.using(connection.sock):
                # A server can refuse a large body and close, before it has read all of it.
                with suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
                    connection.request(ROUTES[call.route][0], target, call.body, headers)
                with connection.getresponse() as response:
                    if response.getheader("x-quorate-busy") == "1":
                        self._busy_until = time.monotonic() + _BUSY_SECONDS
                    return response.status, response.read()
        except BaseException as error:
            connection.close()
            if isinstance(error, (OSError, HTTPException)):
                raise _TryFailed(error) from None
            raise
        finally:
            self.connections.release(url, connection)


def _explain_proxy(status: int) -> Exception:
    """docs/decisions/proxies.md#errors-of-a-proxy has the rules."""
    detail = f"a proxy or another server responded with status {status}"
    if status in (408, 429) or (status >= 500 and status != 501):
        return _TryFailed(detail)
    if status == 404:
        return _TryFailed(detail, refusal="routeNotFound")
    return QuorateError(f"{detail}: check its settings", code="bodyTooLarge" if status == 413 else "internal")


def to_error(problem: dict[str, Any]) -> QuorateError:
    error = QuorateError(problem["detail"], code=problem["code"])
    error.path = problem.get("path")
    if "retryAfterMs" in problem:
        error.retry_after = problem["retryAfterMs"] / 1000
    return error
