"""Quorate for Python 3.9 or newer: see docs/guides/python.md.

    from quorate import handler

    @handler
    def add(input, context):
        return input["a"] + input["b"]

`quorate worker --handlers tasks.py` runs such a file. Importing this package starts nothing, so a
test can call a handler like any function. `quorate.client` submits tasks, and `quorate.django` is a
backend for `django.tasks`.
"""

from ._context import BatchContext, Context, DependencyResult
from ._errors import NonRetryableError, PostponeError, QuorateError, RetryAfterError, SkipError, StoppedError
from ._registry import batched, handler, middleware, set_process_concurrency

__version__ = "0.16.0"

__all__ = [
    "BatchContext",
    "Context",
    "DependencyResult",
    "NonRetryableError",
    "PostponeError",
    "QuorateError",
    "RetryAfterError",
    "SkipError",
    "StoppedError",
    "batched",
    "handler",
    "middleware",
    "set_process_concurrency",
]
