"""The decorators with which an application declares handlers, and the registry that they fill."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from datetime import timedelta
from typing import Any, NamedTuple, TypeVar, overload

from ._context import BatchContext, Context
from ._errors import encode_duration

_Handler = TypeVar("_Handler", bound="Callable[[Any, Context], Any]")
_BatchedHandler = TypeVar("_BatchedHandler", bound="Callable[[list[Any], BatchContext], Any]")
_Middleware = TypeVar("_Middleware", bound="Callable[[Any, Context], Iterator[None] | AsyncIterator[None]]")

MAX_PROCESS_CONCURRENCY = 10_000


class Handler(NamedTuple):
    function: Callable[[Any, Any], Any]
    concurrency: int | None = None
    qualifies_errors: bool = False
    """Whether the name of an exception is stored with its module, as in `shop.errors.SoldOut`."""
    batch: dict[str, Any] | None = None
    """The `size` and `wait` of a batched handler, which the worker checks."""


class Middleware(NamedTuple):
    function: Callable[[Any, Any], Any]
    """Returns a context manager."""
    is_async: bool


class Registry:
    def __init__(self) -> None:
        self.handlers: dict[str, Handler] = {}
        self.middleware: list[Middleware] = []
        self.process_concurrency = 1
        self.is_in_worker = False

    def add(self, name: str, handler: Handler) -> None:
        # Outside a worker, a test may import a module again.
        if name in self.handlers and self.is_in_worker:
            raise ValueError(f"two handlers have the name {name!r}: use @handler(name=...)")
        self.handlers[name] = handler


registry = Registry()


@overload
def handler(function: _Handler, /) -> _Handler: ...
@overload
def handler(*, name: str | None = None, concurrency: int | None = None) -> Callable[[_Handler], _Handler]: ...
def handler(function: Any = None, /, *, name: str | None = None, concurrency: int | None = None) -> Any:
    """Registers a function of (input, context) as a handler, by default under its own name.

    The function may be `async`, and must return JSON or bytes. `concurrency` limits how many
    attempts of this handler one worker runs at once.
    """

    def register(function: _Handler) -> _Handler:
        if not callable(function):
            raise TypeError('write @handler, or @handler(name="...")')
        registry.add(name or function.__name__, Handler(function, concurrency))
        return function

    return register if function is None else register(function)


def batched(
    *, size: int, wait: str | float | timedelta, name: str | None = None, concurrency: int | None = None
) -> Callable[[_BatchedHandler], _BatchedHandler]:
    """Registers a function of (inputs, context) that handles the inputs of several tasks in one call.

    A batch is due when it has `size` items (1 to 100,000), or when its first item has waited for
    `wait`, which is a string such as "50ms", a timedelta, or a number of seconds. `concurrency` is
    how many items one worker holds at once. The default is two batches for each process.

    The function may be `async`, and must be safe to repeat. It returns a list or an array with one
    entry for each input, or None if the tasks have no results. An entry that is an exception fails
    only its own task. Any other return value fails all tasks with invalidBatchResult.
    docs/guides/batches.md says what happens if the function raises.
    """
    batch = {"size": size, "wait": encode_duration(wait)}

    def register(function: _BatchedHandler) -> _BatchedHandler:
        registry.add(name or function.__name__, Handler(function, concurrency, batch=batch))
        return function

    return register


def middleware(function: _Middleware, /) -> _Middleware:
    """Registers a generator of (input, context) that wraps each attempt of a handler.

    As with `contextlib.contextmanager`, the generator must yield exactly once. The handler runs at
    the `yield`, and if the handler raises an exception, the `yield` raises it. If the generator
    swallows that exception, the task succeeds with None.

    The middleware that is declared first is the outermost. Middleware runs in the handler's thread
    or asyncio task, and may be `async` if all handlers are. Around a batched handler, it runs once
    for each call, and gets the list of inputs and the BatchContext.
    """
    import inspect

    generator: Any = function
    if inspect.isasyncgenfunction(generator):
        registry.middleware.append(Middleware(asynccontextmanager(generator), is_async=True))
    elif inspect.isgeneratorfunction(generator):
        registry.middleware.append(Middleware(contextmanager(generator), is_async=False))
    else:
        raise TypeError(f"the middleware {function!r} needs a `yield`, at which the handler runs")
    return function


def set_process_concurrency(tasks: int, /) -> None:
    """Lets each process run this many tasks at once, from 1 to 10,000.

    Call this while your module is being imported. With a value above 1, `async` handlers share one
    event loop, and other handlers run in threads. A crash will then fail all attempts in the
    process, and a blocking call in one coroutine will stall all coroutines.
    """
    if type(tasks) is not int or not 1 <= tasks <= MAX_PROCESS_CONCURRENCY:
        raise ValueError(
            f"expected a whole number of tasks from 1 to {MAX_PROCESS_CONCURRENCY}, got {tasks!r}"
        )
    registry.process_concurrency = tasks
