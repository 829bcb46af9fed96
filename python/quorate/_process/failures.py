"""Describes an exception for the worker."""

from __future__ import annotations

import builtins
import os
import traceback
from typing import Any

from .._errors import NonRetryableError, PostponeError, QuorateError, RetryAfterError

PACKAGE_FOLDER = os.path.dirname(os.path.dirname(__file__)) + os.sep
_MAX_LIBRARY_FRAMES = 20
# These only keep an error's line short. The worker stores less.
_MAX_MESSAGE_CHARS, _MAX_FRAMES, _MAX_CAUSES, _MAX_MEMBERS = 20_000, 100, 4, 3


def _read(value: Any, path: str) -> Any:
    """An attribute, or None. The properties of an exception can raise anything."""
    try:
        for name in path.split("."):
            value = getattr(value, name)
        return value
    except Exception:
        return None


def _is_user_file(file: str) -> bool:
    # Extensions in Cython report relative paths, and generated code a name such as <string>.
    return os.path.isabs(file) and not (
        file.startswith(os.path.dirname(traceback.__file__) + os.sep)
        or "/site-packages/" in file
        or "/dist-packages/" in file
    )


def _list_frames(error: BaseException) -> list[dict[str, Any]]:
    """Innermost first. Outer frames of libraries are left out, so that the user's fit into the report."""
    frames: list[dict[str, Any]] = []
    for frame, line in reversed(list(traceback.walk_tb(error.__traceback__))):
        name, file = frame.f_code.co_name, frame.f_code.co_filename
        is_user = _is_user_file(file)
        if not file.startswith(PACKAGE_FOLDER) and (is_user or len(frames) < _MAX_LIBRARY_FRAMES):
            frames.append({"functionName": name, "file": file, "line": line, "isUser": is_user})
    return frames[:_MAX_FRAMES]


def _describe_error(error: BaseException, causes: int = _MAX_CAUSES) -> dict[str, Any]:
    try:
        message = str(error)
    except Exception:
        message = "its message cannot be read"
    if isinstance(error, SystemExit):
        message = f"the handler called sys.exit({message}): return or raise instead"
    described: dict[str, Any] = {
        "name": type(error).__name__,
        "message": message[:_MAX_MESSAGE_CHARS],
        "frames": _list_frames(error),
    }
    if isinstance(code := _read(error, "code"), (str, int)):
        described["code"] = code
    for path in ("response.status_code", "status_code", "status"):
        if isinstance(status := _read(error, path), int):
            described["status"] = status
    if causes > 0:
        cause = error.__cause__ if error.__suppress_context__ else error.__context__
        if cause is not None:
            described["cause"] = _describe_error(cause, causes - 1)
        if isinstance(error, getattr(builtins, "BaseExceptionGroup", ())):
            described["members"] = [
                _describe_error(each, 0) for each in _read(error, "exceptions")[:_MAX_MEMBERS]
            ]
    return described


def qualify(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def describe_failure(error: BaseException, qualifies: bool) -> dict[str, Any]:
    if isinstance(error, PostponeError):
        return {"type": "postpone", **error._delay}
    described = _describe_error(error)
    if qualifies:
        described["name"] = qualify(type(error)).removeprefix("builtins.")
    is_final = isinstance(error, NonRetryableError) or (isinstance(error, QuorateError) and error._is_final)
    return {
        "type": "error",
        "error": described,
        "nonRetryable": is_final,
        **(error._delay if isinstance(error, RetryAfterError) else {}),
    }
