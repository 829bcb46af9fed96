from __future__ import annotations

import faulthandler
import importlib
import os
import sys
import traceback
from collections.abc import Callable
from typing import Any

from .._registry import registry
from . import signals
from .channel import Channel, encode_line, flush_output
from .failures import PACKAGE_FOLDER
from .load import load


def serve(source: str) -> None:
    """Imports the handlers from `source`, tells the worker about them, and then runs their tasks.

    Workers of later releases call this function too, so its name and arguments must not change.
    """
    signals.leave_stops_to_worker()
    channel = Channel()
    faulthandler.enable()
    stream: Any
    for stream in (sys.stdout, sys.stderr):
        stream.reconfigure(encoding="utf-8", errors="backslashreplace")

    try:
        load(source)
    except BaseException as error:
        _print_import_error(error)
        # sys.exit would wait for the threads that the import has started.
        os._exit(1)
    flush_output()

    run = _prepare_runner(channel)
    limits = {name: handler.concurrency for name, handler in registry.handlers.items()}
    ready = {
        "type": "ready",
        "handlers": list(limits),
        "concurrency": {name: limit for name, limit in limits.items() if limit is not None},
        "batches": {name: handler.batch for name, handler in registry.handlers.items() if handler.batch},
        "slots": registry.process_concurrency,
    }
    channel.send(encode_line(ready, "@handler"))
    run()


def _prepare_runner(channel: Channel) -> Callable[[], None]:
    if registry.process_concurrency == 1:
        from .serial import SerialRunner

        return SerialRunner(channel).serve

    from .concurrent import ConcurrentRunner

    return ConcurrentRunner(channel, registry.process_concurrency).serve


def _print_import_error(error: BaseException) -> None:
    """Prints the traceback without the leading frames of this package and of Python's importer."""
    trace = error.__traceback__
    hidden = (PACKAGE_FOLDER, "<frozen", importlib.__file__)
    while trace is not None and trace.tb_frame.f_code.co_filename.startswith(hidden):
        trace = trace.tb_next
    traceback.print_exception(type(error), error, trace)
    flush_output()
