"""Carries out one call across failovers.

A call consists of one or more *tries*, each of which is a request to one manager. Followers forward
requests to the leader, so the client stays with one manager until a try fails, and then moves on to
the next manager. After each round through all managers, the client pauses.

A frozen manager causes no error, so a try times out after two seconds. That time doubles whenever
all managers have been too slow, so that a busy cluster can still respond. If a manager has just said
that it is overloaded, a try gets five seconds, because a further try would only add to the load.

Every call can be repeated, because it carries an id. For a submit, that holds only within the managers'
retry window, after which they may have run the task and forgotten it.

A try that the client has given up may still arrive later. So each try of a write names its call, its own
number and the cluster's term, by which the leader refuses it then (src/protocol/late-write-headers.ts).
"""

from __future__ import annotations

import json
import os
import random
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from http.client import HTTPException
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode, urlsplit

from .._errors import QuorateError
from .._json import encode_json
from ._connections import Connections
from ._local_tokens import find_local_headers
from ._overlap import Copy, Overlap
from ._payloads import with_payloads

ROUTES = {
    "getLeader": ("GET", "/v1/leader"),
    "submitTask": ("POST", "/v1/tasks"),
    "submitTasks": ("POST", "/v1/tasks/batch"),
    "listTasks": ("GET", "/v1/tasks"),
    "countTasks": ("GET", "/v1/task-counts"),
    "getFiles": ("GET", "/v1/tasks/{id}/files"),
    "getStream": ("GET", "/v1/tasks/{id}/stream"),
    "retryTask": ("POST", "/v1/tasks/{id}/retry"),
    "rerunTask": ("POST", "/v1/tasks/{id}/rerun"),
    "getTask": ("GET", "/v1/tasks/{id}"),
    "cancelTask": ("POST", "/v1/tasks/{id}/cancel"),
    "updateTasks": ("POST", "/v1/tasks/update"),
    "deleteTasks": ("POST", "/v1/tasks/delete"),
    "signalTask": ("POST", "/v1/tasks/{id}/signal"),
    "pollWaits": ("POST", "/v1/waits"),
    "submitWorkflow": ("POST", "/v1/workflows"),
    "getWorkflow": ("GET", "/v1/workflows/{id}"),
    "listWorkflowTasks": ("GET", "/v1/workflows/{id}/tasks"),
    "getQueue": ("GET", "/v1/queues/{id}"),
    "updateQueue": ("POST", "/v1/queues/{id}/update"),
    "pause": ("POST", "/v1/pause"),
    "resume": ("POST", "/v1/resume"),
    "pauseGroup": ("POST", "/v1/queues/{id}/groups/pause"),
    "resumeGroup": ("POST", "/v1/queues/{id}/groups/resume"),
    "upsertSchedule": ("POST", "/v1/schedules"),
    "listSchedules": ("GET", "/v1/schedules"),
    "getSchedule": ("GET", "/v1/schedules/{id}"),
    "removeSchedule": ("DELETE", "/v1/schedules/{id}"),
    "pauseSchedule": ("POST", "/v1/schedules/{id}/pause"),
    "resumeSchedule": ("POST", "/v1/schedules/{id}/resume"),
    "triggerSchedule": ("POST", "/v1/schedules/{id}/run"),
}
_WORK_SECONDS = {"countTasks": 120}
"""How much longer than usual a manager may take for a route."""
RETRYABLE_CODES = frozenset(
    [
        "overloaded",
        "noLeader",
        "outcomeUnknown",
        "shuttingDown",
        "notBootstrapped",
        "wrongCluster",
        "staleTimeline",
        "wrongTerm",
    ]
)
DONE_BY_EARLIER_TRY = {
    "submitTask": "taskFinished",
    "submitWorkflow": "taskFinished",
    "rerunTask": "taskFinished",
    "retryTask": "taskFinished",
    "removeSchedule": "scheduleNotFound",
}
"""If a try got no response and a later try gets this error, the earlier try was carried out."""
CONCLUSIVE_CODES = frozenset(
    [
        # The request itself is at fault, so the first try was refused too.
        "invalidRequest",
        "bodyTooLarge",
        # Another task has the id, so the first try cannot create a task any more.
        "taskConflict",
    ]
)
"""If a repeated submit gets one of these errors, no earlier try has created the task, or ever will.

After an error such as queueFull, an earlier try may still arrive, and find room in the queue.
"""

_FIRST_TRY_SECONDS = 2.0
_BUSY_TRY_SECONDS = 5.0
# The cluster counts as overloaded for this long after a manager has said so.
_BUSY_SECONDS = 5.0
# A try gets extra time to upload its body at this speed.
_MIN_BYTES_PER_SECOND = 250_000
_MIN_PAUSE_SECONDS, _MAX_PAUSE_SECONDS = 0.025, 1.0
_MAX_PAUSE_DOUBLINGS = 10
# No leader has this term, so a write that names it is refused with the current term.
_UNKNOWN_TERM = 0
# Managers behind one address may disagree about the term, so only this many repeats are made at once.
_MAX_QUICK_TERM_CHANGES = 2
# A submit is repeated only within this share of the retry window, which leaves it time to arrive.
_USABLE_WINDOW_SHARE = 0.9
# The application may have seeded the global generator.
_random = random.SystemRandom()


class _WindowPassedError(QuorateError):
    """An unknown outcome that must not be tried again."""


class _TryFailed(Exception):
    """A try has got no usable response from a manager, but another try may succeed.

    If the failure suggests a wrong setup, such as an untrusted certificate, `refusal` is its code.
    """

    def __init__(self, detail: object, *, refusal: str | None = None) -> None:
        super().__init__(str(detail) or repr(detail))
        self.was_slow = isinstance(detail, socket.timeout)
        self.refusal = refusal


class Remainder(NamedTuple):
    """The part of a request that must be sent again, although the rest has been carried out."""

    body: bytes
    problem: dict[str, Any]
    """The manager's retryable error for that part."""


@dataclass
class _Call:
    route: str
    path: str
    deadline: float
    body: bytes | None = None
    query: dict[str, Any] = field(default_factory=dict)
    waits_until: float | None = None
    """For a long poll, the time until which the manager may hold the request."""
    find_remainder: Callable[[Any, bool], Remainder | None] | None = None
    """Gets each successful response, and whether an earlier try may have been carried out."""
    try_seconds: float = _FIRST_TRY_SECONDS
    unanswered_since: float | None = None
    """When the first try was sent that may have been carried out."""
    id: str = field(default_factory=lambda: os.urandom(12).hex())
    stamped_tries: int = 0

    @property
    def is_write(self) -> bool:
        method, _ = ROUTES[self.route]
        return method != "GET" and self.route != "pollWaits"

    @property
    def is_submit(self) -> bool:
        return self.route.startswith("submit") or self.route == "rerunTask"

    @property
    def needs_term(self) -> bool:
        """A submit spends no round trip on learning the term, because its task's id protects it too."""
        return self.is_write and not self.is_submit

    def limit(self, seconds: float) -> float:
        """Shortens a duration so that it ends by the call's deadline."""
        return max(0.001, min(seconds, self.deadline - time.monotonic()))


class Managers:
    """Sends calls to the managers of one cluster. Threads may share an instance."""

    def __init__(self, urls: list[str], token: str | None, timeout: float) -> None:
        self.connections = Connections(urls, token)
        self._answered_at = 0.0
        """When a call has last succeeded, by `time.monotonic`."""
        self._urls = urls
        self._timeout = timeout
        self._headers = {"authorization": f"Bearer {token}"} if token else {}
        self._current = 0
        """The index of the manager that a new call tries first."""
        self._busy_until = 0.0
        self.has_had_contact = False
        """Whether a manager has ever responded, even with an error."""
        self.may_be_balanced = len(urls) == 1
        """Whether the address may be that of a load balancer in front of several managers."""
        self._overlap = Overlap()
        self._retry_window: float | None = None
        self._term = _UNKNOWN_TERM

    def call(
        self,
        route: str,
        id: str = "",
        body: dict[str, Any] | bytes | None = None,
        *,
        query: dict[str, Any] | None = None,
        wait: float | None = None,
        find_remainder: Callable[[Any, bool], Remainder | None] | None = None,
    ) -> Any:
        """Returns the response, or None in the cases of DONE_BY_EARLIER_TRY. `wait` makes it a long poll."""
        data = encode_body(body) if isinstance(body, dict) else body

        _, path_template = ROUTES[route]
        if not id and "{id}" in path_template:
            raise QuorateError(f"{route}: expected an id, got {id!r}", code="invalidRequest")

        now = time.monotonic()
        path = path_template.format(id=quote(str(id), safe=""))
        waits_until = None if wait is None else now + wait
        deadline = (waits_until or now) + self._timeout + _WORK_SECONDS.get(route, 0)
        return self._repeat(_Call(route, path, deadline, data, query or {}, waits_until, find_remainder))

    def check_answered_since(self, began: float) -> None:
        """During an outage, each call that waits for a thread would otherwise use a whole timeout."""
        silent_seconds = time.monotonic() - max(began, self._answered_at)
        if silent_seconds >= self._timeout:
            raise QuorateError("the call was not sent, because earlier ones got no answer", code="noLeader")

    def _repeat(self, call: _Call) -> Any:
        """Makes tries until the call succeeds, is refused for good, or reaches its deadline."""
        failures: dict[str, Exception] = {}
        index = self._current
        tries = slow_tries = term_changes = 0

        while True:
            url = self._urls[index]
            is_overloaded = False
            retry_after = 0.0
            if time.monotonic() < self._busy_until:
                call.try_seconds = max(call.try_seconds, _BUSY_TRY_SECONDS)

            unanswered_before = call.unanswered_since
            try:
                return self._try(url, call)
            except QuorateError as error:
                if call.unanswered_since is not None and error.code == DONE_BY_EARLIER_TRY.get(call.route):
                    return None
                if isinstance(error, _WindowPassedError):
                    raise
                if error.code not in RETRYABLE_CODES:
                    if unanswered_before is not None:
                        _check_refused_repeat(call, error)
                    raise
                failures[url] = error
                if error.code == "wrongTerm" and term_changes < _MAX_QUICK_TERM_CHANGES:
                    term_changes += 1
                    continue
                if error.code == "overloaded":
                    is_overloaded = True
                    retry_after = error.retry_after or _MIN_PAUSE_SECONDS
            except _TryFailed as error:
                failures[url] = error
                if error.was_slow:
                    slow_tries += 1
                # With a wrong setup, such as the address of a web site, the try has reached no manager.
                if error.refusal is not None and not self.has_had_contact:
                    call.unanswered_since = unanswered_before

            # In an overload, another manager would only forward the call to the same leader.
            if not is_overloaded:
                index = self._move_past(index)

            tries += 1
            has_completed_round = tries % len(self._urls) == 0
            if is_overloaded or has_completed_round:
                self._check_setup(call, failures)
                time.sleep(call.limit(retry_after + _draw_backoff(rounds=tries // len(self._urls))))

            slow_rounds = slow_tries // len(self._urls)
            call.try_seconds = _FIRST_TRY_SECONDS * 2**slow_rounds
            if time.monotonic() >= call.deadline:
                raise self._give_up(call, "overloaded" if is_overloaded else "noLeader", failures)

    def _move_past(self, index: int) -> int:
        """Returns the index of the next manager, and keeps new calls away from the failed manager."""
        following = (index + 1) % len(self._urls)
        if self._current == index:
            self._current = following
        return following

    def _check_setup(self, call: _Call, failures: dict[str, Exception]) -> None:
        """Ends a call early if no address has responded, and a failure suggests a wrong setup."""
        # Once a manager has responded, such a failure more likely comes from a restarting proxy.
        if self.has_had_contact:
            return
        if not all(isinstance(failures.get(url), _TryFailed) for url in self._urls):
            return

        for url, error in failures.items():
            if isinstance(error, _TryFailed) and error.refusal is not None:
                refusal = QuorateError(f"{url}: {error}", code=error.refusal)
                if call.unanswered_since is not None:
                    _check_refused_repeat(call, refusal)
                raise refusal

    def _give_up(self, call: _Call, code: str, failures: dict[str, Exception]) -> QuorateError:
        method, _ = ROUTES[call.route]
        if call.is_write and call.unanswered_since is not None:
            next_step = "repeat it with the same id" if call.is_submit else "check that before you repeat it"
            code, advice = "outcomeUnknown", f"It may have been carried out: {next_step}"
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
        """Whether all addresses now lead to servers outside the token's cluster.

        Only a client that pins its cluster's CA can tell. With the system's CAs, an untrusted
        certificate may just be the default certificate of a proxy that is starting.
        """
        refusals = {getattr(failures.get(url), "refusal", None) for url in self._urls}
        return self.connections.pins_ca and refusals <= {"certificateUntrusted", "wrongScheme"}

    def _ask_for_leader(self, url: str, call: _Call) -> Any:
        """Returns the response of getLeader within the time of `call`, and remembers the term."""
        question = _Call("getLeader", ROUTES["getLeader"][1], call.deadline, try_seconds=call.try_seconds)
        answer = self._try(url, question)
        self._term = answer.get("term", _UNKNOWN_TERM)
        return answer

    def _check_retry_window(self, url: str, call: _Call) -> None:
        """Raises if it is too late to repeat a submit, because its task could then run twice."""
        if call.unanswered_since is None or not call.is_submit:
            return

        if self._retry_window is None:
            self._retry_window = self._ask_for_leader(url, call)["retryWindowMs"] / 1000

        if time.monotonic() - call.unanswered_since > _USABLE_WINDOW_SHARE * self._retry_window:
            raise _WindowPassedError(
                "the submit may have been carried out. It is not repeated, because the managers may forget "
                f"a task after {self._retry_window} s: see --retry-window",
                code="outcomeUnknown",
            )

    def _try(self, url: str, call: _Call) -> Any:
        # Behind a load balancer, a silent poll is sent again while it is still open (_overlap.py).
        needs_copies = call.route == "pollWaits" and self.may_be_balanced
        if not needs_copies:
            return self._try_once(url, call)

        # The request that creates a wait set is answered at once, even if it asks to wait.
        held_until = call.waits_until if "set" in json.loads(call.body or "{}") else None
        return self._overlap.call(
            lambda copy: self._try_once(url, replace(call), copy),
            held_until,
            is_wanted=lambda: self.connections.close.alive and time.monotonic() < call.deadline,
        )

    def _try_once(self, url: str, call: _Call, copy: Copy | None = None) -> Any:
        self._check_retry_window(url, call)
        if call.needs_term and self._term == _UNKNOWN_TERM:
            # If a proxy forbids this question, the write learns the term from its own refusal.
            with suppress(QuorateError):
                self._ask_for_leader(url, call)

        unanswered_before = call.unanswered_since
        status, text = self._exchange(url, call, copy)

        try:
            body = json.loads(text)
        except ValueError:
            body = None
        if not _is_from_manager(status, body):
            raise _explain_proxy(status)

        self.has_had_contact = True
        if status == 200:
            self._answered_at = time.monotonic()
            is_repeat = unanswered_before is not None
            remainder = call.find_remainder(body, is_repeat) if call.find_remainder else None
            if remainder is None:
                return body
            call.body, body = remainder.body, remainder.problem

        if body["code"] == "wrongTerm":
            self._term = body.get("term", _UNKNOWN_TERM)

        # An error other than outcomeUnknown proves that this try was not carried out.
        if body["code"] != "outcomeUnknown":
            call.unanswered_since = unanswered_before
        raise to_error(body)

    def _stamp(self, call: _Call) -> dict[str, str]:
        """Counts a try of a write, and returns the headers by which the leader recognizes a late try."""
        call.stamped_tries += 1
        headers = {"x-quorate-call": f"{call.id}.{call.stamped_tries}"}
        if call.needs_term or self._term != _UNKNOWN_TERM:
            headers["x-quorate-term"] = str(self._term)
        return headers

    def _exchange(self, url: str, call: _Call, copy: Copy | None) -> tuple[int, bytes]:
        """Sends one HTTP request, and returns the status and the body of the response."""
        try:
            connection = self.connections.take(url, call.limit(call.try_seconds / 2))
        except QuorateError as error:
            raise _TryFailed(error, refusal=error.code) from None
        except (OSError, HTTPException) as error:
            raise _TryFailed(error) from None

        method, _ = ROUTES[call.route]
        query = dict(call.query)
        seconds = call.try_seconds + len(call.body or b"") / _MIN_BYTES_PER_SECOND
        seconds += _WORK_SECONDS.get(call.route, 0)
        if call.waits_until is not None:
            # Ask only for the remaining time, so that the poll ends even if a proxy keeps cutting it.
            wait = max(0.001, call.waits_until - time.monotonic())
            query["wait"] = f"{round(wait * 1000)}ms"
            seconds += wait
        target = urlsplit(url).path + call.path + (f"?{urlencode(query)}" if query else "")

        headers = {**self._headers, **find_local_headers(connection.sock)}
        if call.is_write:
            headers.update(self._stamp(call))
        if call.body:
            headers["content-type"] = "application/json"
        headers["x-quorate-timeout-ms"] = str(round(1000 * call.limit(call.try_seconds)))

        sent_at = time.monotonic()
        call.unanswered_since = call.unanswered_since or sent_at
        try:
            connection.sock.settimeout(call.limit(seconds))
            with nullcontext() if copy is None else copy.using(connection.sock):
                try:
                    connection.request(method, target, call.body, headers)
                except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
                    # A server can refuse a large body and close, before it has read all of it. With TLS,
                    # this thread's next call would get the same error on any connection that is open already.
                    self.connections.close_idle(url, unused_since=time.monotonic())
                with connection.getresponse() as response:
                    if response.getheader("x-quorate-busy") == "1":
                        self._busy_until = time.monotonic() + _BUSY_SECONDS
                    return response.status, response.read()
        except BaseException as error:
            connection.close()
            # A proxy may have silently forgotten this connection, and the other idle ones with it. A
            # manager that is merely slow keeps the connections on which it has answered meanwhile.
            if isinstance(error, socket.timeout):
                self.connections.close_idle(url, unused_since=sent_at)
            if isinstance(error, (OSError, HTTPException)):
                raise _TryFailed(error) from None
            raise
        finally:
            self.connections.release(url, connection)


def encode_body(body: dict[str, Any]) -> bytes:
    try:
        return encode_json(with_payloads(body))
    except (TypeError, ValueError) as error:
        raise QuorateError(f"the request cannot be written as JSON: {error}", code="invalidRequest") from None


def _check_refused_repeat(call: _Call, refusal: QuorateError) -> None:
    """Raises outcomeUnknown if a refusal would hide that a try without a response has created a task.

    For example, the token may have expired between the two tries.
    """
    creates_task = call.is_submit or call.route == "triggerSchedule"
    if creates_task and refusal.code not in CONCLUSIVE_CODES:
        raise refused_repeat_error(refusal) from refusal


def refused_repeat_error(refusal: QuorateError) -> QuorateError:
    detail = f"the submit may have been carried out, and sending it again failed: {refusal}"
    return QuorateError(detail, code="outcomeUnknown")


def _draw_backoff(rounds: int) -> float:
    """Returns a random pause in seconds, which doubles with each round through the managers."""
    doubled: float = _MIN_PAUSE_SECONDS * 2 ** min(rounds, _MAX_PAUSE_DOUBLINGS)
    return min(_MAX_PAUSE_SECONDS, doubled) * _random.uniform(0.5, 1)


def _is_from_manager(status: int, body: Any) -> bool:
    if not isinstance(body, dict):
        return False
    return status == 200 or ("code" in body and "detail" in body)


def _explain_proxy(status: int) -> Exception:
    """The error for a response that no manager sent (docs/decisions/operations.md#proxies)."""
    detail = f"a proxy or another server responded with status {status}"
    is_temporary = status in (408, 429) or (status >= 500 and status != 501)
    if is_temporary:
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
