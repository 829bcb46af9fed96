"""Signals that this process handles, and that have their usual effect in its children."""

from __future__ import annotations

import faulthandler
import os
import signal
import threading
from collections.abc import Callable

INTERRUPT = signal.SIGWINCH
"""Interrupts a handler that does not stop. Child processes get it too, but ignore it by default."""

_DEFAULTS = {signal.SIGTERM: signal.SIG_DFL, signal.SIGINT: signal.default_int_handler}
_forking = threading.local()


def _do_nothing(*_: object) -> None:
    """Ignores a signal. With SIG_IGN, the programs that a task starts would ignore the signal too."""


def leave_stops_to_worker() -> None:
    """Ignores SIGTERM and SIGINT in this process, but not in the children that it forks.

    A process manager may signal the worker and all its descendants at once. The worker then lets its
    tasks finish, so this process must keep running.
    """
    for number in _DEFAULTS:
        signal.signal(number, _do_nothing)
        signal.siginterrupt(number, False)

    # Block the signals during a fork. Otherwise the child would ignore a terminate() that arrives
    # before the child has restored the default handlers.
    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_restore)


def _block() -> None:
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _DEFAULTS)


def _unblock() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _restore() -> None:
    for number, default in _DEFAULTS.items():
        if signal.getsignal(number) is _do_nothing:
            signal.signal(number, default)  # type: ignore[arg-type]
    if faulthandler.unregister(INTERRUPT):  # type: ignore[func-returns-value, unused-ignore]
        signal.signal(INTERRUPT, signal.SIG_DFL)
    _unblock()


def on_interrupt(callback: Callable[[], None]) -> None:
    """Prints the stacks, even during a native call, and then runs `callback` in the main thread."""
    signal.signal(INTERRUPT, lambda *_: callback())
    faulthandler.register(INTERRUPT, file=2, chain=True)
    # faulthandler has set SA_RESTART, with which a blocking read would never return to Python.
    signal.siginterrupt(INTERRUPT, True)
