"""The options of docs/reference/task-options.md in Python's terms: snake case, and seconds.

The types drive the conversion, and tests/test_openapi.py compares them with the API.
"""

import base64
import functools
import hashlib
import re
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Literal, Optional, TypedDict, Union, get_args

from .._errors import QuorateError
from .._json import BYTES

Duration = Union[str, float, timedelta]
"""A text such as "1h30m", seconds, or a timedelta."""
Instant = Union[str, float, datetime]
"""ISO 8601 with an offset, seconds since 1970, or a datetime with a time zone."""

_UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400}
_DURATION_PART = r"(\d+(?:\.\d+)?)(ms|s|m|h|d)"


class Backoff(TypedDict, total=False):
    delay: Duration
    max_delay: Duration
    jitter: float


class Resources(TypedDict, total=False):
    cpu_millis: int
    memory_mib: int
    slots: int


class Constraint(TypedDict, total=False):
    label: str
    operator: Literal["in", "notIn", "exists", "notExists"]
    values: Sequence[str]


class Volume(TypedDict, total=False):
    name: str
    target: str
    read_only: bool
    shared: bool


class Unique(TypedDict, total=False):
    key: str
    ttl: Duration
    on_conflict: Literal["reject", "ignore", "replace", "coalesce"]
    max_wait: Duration


class Dependency(TypedDict, total=False):
    id: str
    on: Literal["succeeded", "succeededOrSkipped", "failed", "ranAndFailed", "finished", "always"]
    results: bool


Array = TypedDict(
    "Array",
    {
        "from": int,
        "to": int,
        "inputs": Sequence[Any],
        "payloads": Sequence[Any],
        "matrix": Mapping[str, Sequence[str]],
        "max_parallel": int,
    },
    total=False,
)


class _CommonOptions(TypedDict, total=False):
    id: str
    depends_on: Sequence[Union[str, Dependency]]
    labels: Mapping[str, str]
    unique: Union[str, Unique]
    fail_fast: bool
    archive: str
    """The files that programs and containers get, from `pack_files`."""


class TaskOptions(_CommonOptions, total=False):
    """docs/reference/task-options.md explains each."""

    queue: str
    group: str
    priority: int
    preemptible: bool
    max_attempts: int
    max_lost_attempts: int
    backoff: Backoff
    non_retryable_exit_codes: Sequence[int]
    skip_exit_codes: Sequence[int]
    allow_failure: bool
    timeout: Duration
    stop_timeout: Duration
    log_retention: Duration
    resources: Resources
    constraints: Sequence[Constraint]
    devices: Mapping[str, int]
    secrets: Sequence[str]
    volumes: Sequence[Volume]
    placement: Literal["auto", "pack", "spread"]
    run_at: Instant
    delay: Duration
    start_deadline: Instant
    deadline: Instant
    exclusive: bool
    lease_duration: Duration
    headers: Mapping[str, str]
    array: Array


class TaskRequest(TaskOptions, total=False):
    """A task with its options: {"name": "resize", "input": "a.jpg"}, or {"run": ["echo", "hi"]}."""

    name: str
    """The handler to run."""
    input: Any
    """The handler's input, which is JSON or bytes."""
    run: Union[Sequence[str], Mapping[str, Any]]
    """A program with its arguments, or a `run` as the HTTP API spells it, such as a container."""


class WorkflowOptions(_CommonOptions, total=False):
    """docs/guides/workflows.md explains each."""

    parameters: Mapping[str, str]


class WorkflowRequest(WorkflowOptions):
    tasks: Sequence[TaskRequest]


class ScheduleOptions(TypedDict, total=False):
    """docs/guides/schedules.md explains each. It needs `cron`, `every` or `at`, and `task` or `workflow`."""

    task: TaskRequest
    workflow: WorkflowRequest
    cron: str
    time_zone: str
    every: Duration
    at: Instant
    start_within: Duration
    overlap: Literal["allow", "skip", "replace"]
    catch_up: Literal["latest", "all"]


class TaskFilter(TypedDict, total=False):
    """Selects the tasks that match all given fields. `GET /v1/tasks` in docs/openapi.json explains each."""

    kind: str
    service_id: str
    state: str
    pending_reason: str
    node_id: str
    handler: str
    queue: str
    group: str
    key: str
    label: str
    """NAME=VALUE."""
    at_most_once: bool
    undo: Literal["running", "done", "outstanding"]
    since: Instant
    until: Instant
    text: str
    ignore_case: bool
    has_group: bool
    fingerprint: str
    order: Literal["newest", "oldest"]
    consistency: Literal["linearizable", "stale"]


_TASK_LIST = Sequence[TaskRequest]


def expand_submit(task: Union[str, TaskRequest], input: Any, options: TaskOptions) -> dict[str, Any]:
    """Returns the task that the arguments of `submit` describe, in the form of the HTTP API."""
    if isinstance(task, str):
        return expand_task({"name": task, "input": input, **options})
    if input is not None or options:
        raise TypeError("the input and the options belong in the task, beside its name or run")
    return expand_task(task)


def expand_task(task: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a TaskRequest in the form of the HTTP API, as src/client/short-forms.ts does."""
    if not isinstance(task, Mapping):
        raise TypeError(f'expected a task such as {{"name": "resize", "input": "a.jpg"}}, got {task!r}')

    request = _convert_fields(task, TaskRequest.__annotations__, "a task")
    name, input, run = (request.pop(field, None) for field in ("name", "input", "run"))
    if (name is None) == (run is None):
        raise TypeError('a task needs either the "name" of a handler, or a program to "run"')

    if name is not None:
        run = {"type": "handler", "name": name}
        # If the array has inputs, the managers refuse a further `input`, even if it is null.
        if input is not None or not request.get("array"):
            run.update(pack("input", input))
    elif input is not None:
        raise TypeError('an "input" belongs beside the "name" of a handler')
    elif isinstance(run, (list, tuple)) and run:
        run = {"type": "exec", "argv": run}
    elif not isinstance(run, Mapping):
        raise TypeError(f'run: expected a list of words, such as ["echo", "hi"], got {run!r}')
    return {"run": run, **request}


def pack(field: str, value: Any) -> dict[str, Any]:
    """Returns the part of a request that carries a value: `field` for JSON, or `payload` for bytes."""
    if not isinstance(value, BYTES):
        return {field: value}

    plain = bytes(value)
    data = base64.b64encode(plain).decode()
    sha256 = base64.b64encode(hashlib.sha256(plain).digest()).decode()
    payload = {"type": "bytes", "encoding": "identity", "length": len(plain), "sha256": sha256, "data": data}
    return {"payload": payload}


@functools.cache
def to_api_name(name: str) -> str:
    first, *rest = name.split("_")
    return first + "".join("MiB" if word == "mib" else word.title() for word in rest)


@functools.cache
def find_fields(kind: Any) -> Optional[dict[str, Any]]:
    """Returns the fields of the TypedDict inside a type, if it has one."""
    is_typed_dict = hasattr(kind, "__total__")
    if is_typed_dict:
        return dict(kind.__annotations__)

    # Look inside a type such as Sequence[Volume] or Union[str, Unique].
    for argument in get_args(kind):
        fields = find_fields(argument)
        if fields:
            return fields
    return None


def convert(value: Any, kind: Any, name: str = "") -> Any:
    """Returns an option of the type `kind` as the API takes it. The managers check the values."""
    if kind in (Duration, Instant):
        return _convert_time(value, kind, name)

    if kind is TaskRequest:
        return expand_task(value)
    if kind == _TASK_LIST:
        return [expand_task(task) for task in value]

    fields = find_fields(kind)
    if fields is not None and isinstance(value, (list, tuple)):
        return [convert(item, kind, name) for item in value]
    if not isinstance(value, Mapping):
        return value
    if fields is None:
        # The keys of a plain mapping, such as `labels`, are the user's own and stay as they are.
        return dict(value)
    return _convert_fields(value, fields, name)


def _convert_fields(value: Mapping[str, Any], fields: Mapping[str, Any], name: str) -> dict[str, Any]:
    unknown = value.keys() - fields.keys()
    if unknown:
        key = next(iter(unknown))
        raise TypeError(f"{name or 'this call'} has no option {key!r}, only {', '.join(fields)}")
    return {
        to_api_name(key): convert(item, fields[key], key) for key, item in value.items() if item is not None
    }


def require_booleans(**options: object) -> None:
    """Raises TypeError for a value such as "false", which would count as true."""
    for name, value in options.items():
        if value not in (True, False, None):
            raise TypeError(f"{name}: expected True or False, got {value!r}")


def to_query(filter: TaskFilter) -> dict[str, Any]:
    fields = convert(filter, TaskFilter)
    return {name: str(value).lower() if isinstance(value, bool) else value for name, value in fields.items()}


def to_seconds(duration: Duration, name: str) -> float:
    """Converts a duration that the client itself measures, such as the `timeout` of a wait."""
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if not isinstance(duration, str):
        return float(duration)

    if not re.fullmatch(f"0|({_DURATION_PART})+", duration):
        raise QuorateError(
            f"{name}: expected a duration such as '30s', got {duration!r}", code="invalidRequest"
        )
    return sum(float(amount) * _UNIT_SECONDS[unit] for amount, unit in re.findall(_DURATION_PART, duration))


def to_limit(timeout: Optional[Duration], name: str = "timeout") -> Optional[float]:
    return None if timeout is None else to_seconds(timeout, name)


def _convert_time(value: Any, kind: Any, name: str) -> Union[str, int]:
    if isinstance(value, str):
        return value

    if kind == Duration and isinstance(value, timedelta):
        value = value.total_seconds()
    elif kind == Instant and isinstance(value, datetime) and value.utcoffset() is not None:
        value = value.timestamp()
    if isinstance(value, (int, float)) and abs(value) < float("inf"):
        return round(value * 1000)

    expected = "a timedelta" if kind == Duration else "a datetime with a time zone"
    raise QuorateError(
        f"{name}: expected {expected}, seconds or a text, got {value!r}", code="invalidRequest"
    )
