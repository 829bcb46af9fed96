"""The limits of a queue in Python's terms. Unlike in a task's options, None is sent, and removes a limit."""

from collections.abc import Mapping
from typing import Any, Optional, TypedDict

from ._options import Duration, convert, to_api_name


class RateLimit(TypedDict, total=False):
    max: int
    per: Duration
    burst: int


class GroupLimits(TypedDict, total=False):
    concurrency: Optional[int]
    rate_limit: Optional[RateLimit]


class QueueLimits(TypedDict, total=False):
    """docs/guides/queues.md explains each."""

    concurrency: Optional[int]
    rate_limit: Optional[RateLimit]
    limited_by: Optional[str]
    per_group: Optional[GroupLimits]
    group_limits: Optional[Mapping[str, Optional[GroupLimits]]]
    max_pending: Optional[int]
    weight: Optional[float]


def convert_limits(limits: Any, kind: Any) -> Any:
    """Returns limits of the type `kind` as the API takes them. The managers check the values."""
    if not isinstance(limits, Mapping):
        return limits

    changes = {}
    for name, value in limits.items():
        if name not in kind.__annotations__:
            raise TypeError(f"there is no limit {name!r}, only {', '.join(kind.__annotations__)}")
        changes[to_api_name(name)] = _convert_limit(name, value)
    return changes


def _convert_limit(name: str, value: Any) -> Any:
    if name == "rate_limit":
        return convert(value, RateLimit, name)
    if name == "per_group":
        return convert_limits(value, GroupLimits)
    if name == "group_limits" and isinstance(value, Mapping):
        return {group: convert_limits(limits, GroupLimits) for group, limits in value.items()}
    return value
