"""Lets an asynchronous call take its arguments as they are at the call.

The body of an `async def` begins only when its coroutine is awaited. In
`gather(*[client.submit("send", mail) for mail["n"] in range(20)])`, that is after the loop has ended, so
all tasks would get the last value. Such a method is therefore a plain function, which reads its
arguments and then returns a coroutine.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, TypeVar, cast

_Method = TypeVar("_Method", bound=Callable[..., Coroutine[Any, Any, Any]])


def reads_arguments_at_once(method: _Method) -> _Method:
    """Makes a function that returns a coroutine behave like an `async def` in all other respects."""

    @functools.wraps(method)
    def call(*args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        try:
            return method(*args, **kwargs)
        except Exception as error:
            # `gather(..., return_exceptions=True)` must get the error from the coroutine.
            return _raise(error)

    _mark_as_async(call)
    # `Mock(spec=...)` looks behind a wrapper, and must give a method that a test can await.
    _mark_as_async(method)
    return cast(_Method, call)


async def _raise(error: Exception) -> None:
    raise error


def _mark_as_async(function: Any) -> None:
    """Without the mark, FastAPI's `add_task` would call the function and never await its coroutine."""
    # PERF: importing these modules would slow the start of every handler process. The clients do so.
    inspect, coroutines = sys.modules.get("inspect"), sys.modules.get("asyncio.coroutines")
    if inspect and hasattr(inspect, "markcoroutinefunction"):
        inspect.markcoroutinefunction(function)
    elif coroutines:
        # Before Python 3.12, only `asyncio.iscoroutinefunction` knows of a mark.
        function._is_coroutine = coroutines._is_coroutine


def copy_argument(value: Any) -> Any:
    """Copies JSON and bytes. Unlike `deepcopy`, it takes a memoryview and any kind of mapping."""
    try:
        return _copy(value)
    except RecursionError:
        # The call will refuse a circular value, with a good message.
        return value


def _copy(value: Any) -> Any:
    if isinstance(value, (str, int, float)):
        return value
    if isinstance(value, Mapping):
        return {key: _copy(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [_copy(item) for item in value]
    if isinstance(value, (bytearray, memoryview)):
        return bytes(value)
    # An option may be an array of NumPy.
    return value.copy() if hasattr(value, "tolist") and hasattr(value, "copy") else value
