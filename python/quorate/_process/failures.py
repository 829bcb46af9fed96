"""Describes an exception for the worker."""

from __future__ import annotations

import builtins
import os
import traceback
from typing import Any

from .._errors import NonRetryableError, PostponeError, QuorateError, RetryAfterError

PACKAGE_FOLDER = os.path.dirname(os.path.dirname(__file__)) + os.sep
_MAX_LIBRARY_FRAMES = 20
# These limits only keep the message to the worker short. The worker has stricter limits of its own.
_MAX_MESSAGE_CHARS = 20_000
_MAX_FRAMES = 100
_MAX_CAUSES = 4
_MAX_MEMBERS = 3


def _read(value: Any, path: str) -> Any:
    """Reads a path such as "response.status_code". Returns None if a property on the way raises."""
    try:
        for name in path.split("."):
            value = getattr(value, name)
        return value
    except Exception:
        return None


def _is_user_file(file: str) -> bool:
    # Extensions in Cython report relative paths, and generated code a name such as <string>.
    if not os.path.isabs(file):
        return False

    is_standard_library = file.startswith(os.path.dirname(traceback.__file__) + os.sep)
    is_installed = "/site-packages/" in file or "/dist-packages/" in file
    return not (is_standard_library or is_installed)


def _list_frames(error: BaseException) -> list[dict[str, Any]]:
    """Lists the stack, innermost first. Outer library frames are dropped to make room for user code."""
    frames: list[dict[str, Any]] = []
    for frame, line in reversed(list(traceback.walk_tb(error.__traceback__))):
        name, file = frame.f_code.co_name, frame.f_code.co_filename
        if file.startswith(PACKAGE_FOLDER):
            continue

        is_user = _is_user_file(file)
        if is_user or len(frames) < _MAX_LIBRARY_FRAMES:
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

    code = _read(error, "code")
    if isinstance(code, (str, int)):
        described["code"] = code
    for path in ("response.status_code", "status_code", "status"):
        status = _read(error, path)
        if isinstance(status, int):
            described["status"] = status

    if causes > 0:
        cause = error.__cause__ if error.__suppress_context__ else error.__context__
        if cause is not None:
            described["cause"] = _describe_error(cause, causes - 1)
        if isinstance(error, getattr(builtins, "BaseExceptionGroup", ())):
            described["members"] = [
                _describe_error(member, causes=0) for member in _read(error, "exceptions")[:_MAX_MEMBERS]
            ]
    return described


def qualify(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def describe_failure(error: BaseException, qualifies: bool) -> dict[str, Any]:
    """Returns the message that ends an attempt. With `qualifies`, the error's name has its module."""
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
