"""Calls a handler inside its middleware. The outcome is encoded as a line for the worker."""

from __future__ import annotations

import os
import sys
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack
from typing import Any

from .._context import BatchContext, Context
from .._errors import StoppedError
from .._registry import registry
from . import databases
from .attempt import Attempt
from .batch import BatchItem, encode_outcomes
from .channel import flush_output, pack, unpack
from .failures import describe_failure

# The value of `inspect.CO_COROUTINE`, which marks the code of an `async def`.
_CO_COROUTINE = 0x80


def is_async(name: str) -> bool:
    function = registry.handlers[name].function
    # PERF: importing `inspect` would add to the start and the memory of every process.
    inspect = sys.modules.get("inspect")
    if inspect:
        return bool(inspect.iscoroutinefunction(function))
    return hasattr(function, "__code__") and bool(function.__code__.co_flags & _CO_COROUTINE)


def call(attempt: Attempt, run_on_loop: Callable[[Awaitable[Any]], Any]) -> bytes:
    input, context, items = _prepare(attempt)
    with databases.around_task(), databases.around_call(), ExitStack() as stack:
        for middleware in registry.middleware:
            stack.enter_context(middleware.function(input, context))
        value = registry.handlers[context.handler].function(input, context)
        # A decorator can hide that a function is `async`.
        return _encode_result(attempt, items, run_on_loop(value) if isinstance(value, Awaitable) else value)

    # This is reached only if a middleware has swallowed an exception.
    return _encode_result(attempt, items, None)


async def call_async(attempt: Attempt) -> bytes:
    input, context, items = _prepare(attempt)
    async with AsyncExitStack() as stack:
        stack.enter_context(databases.around_task())
        for middleware in registry.middleware:
            if middleware.is_async:
                await stack.enter_async_context(middleware.function(input, context))
            else:
                stack.enter_context(middleware.function(input, context))
        return _encode_result(
            attempt, items, await registry.handlers[context.handler].function(input, context)
        )

    # This is reached only if a middleware has swallowed an exception.
    return _encode_result(attempt, items, None)


def _prepare(attempt: Attempt) -> tuple[Any, Context | BatchContext, list[BatchItem]]:
    """Returns the handler's two arguments, and the items if the call is for a batch."""
    if not attempt.items:
        return unpack(attempt.run), Context(attempt), []

    items = [BatchItem(attempt, index) for index in range(len(attempt.items))]
    return [unpack(item) for item in attempt.items], BatchContext(attempt, items), items


def _encode_result(attempt: Attempt, items: list[BatchItem], value: Any) -> bytes:
    # If the handler has forked, the child returns here too. Only the parent may report a result.
    if attempt.channel.is_forked:
        flush_output()
        os._exit(0)

    if attempt.has_noticed_stop and attempt.stop_reason is not None:
        raise StoppedError(attempt.stop_reason)
    if items:
        return encode_outcomes(items, value) + attempt.encode("result", "the end of the batch")
    return attempt.encode("result", "the handler's result", **pack(value))


def encode_failure(attempt: Attempt, error: BaseException) -> bytes:
    qualifies = registry.handlers[attempt.run["handler"]].qualifies_errors
    return attempt.encode(subject="the handler's error", **describe_failure(error, qualifies))
