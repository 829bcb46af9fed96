"""Finds the parts of an input, a signal or a checkpoint that would not arrive as they were sent.

A result is made after the work is done, so _json.py converts such parts of a result instead.
"""

from __future__ import annotations

from typing import Any

MAX_DEPTH = 64
_MAX_PATH_CHARS = 120
_SCALARS = (str, int, float, type(None))


def explain_non_json(subject: str, value: Any) -> str | None:
    """Names the first part of a value that JSON would change, with advice."""
    found = _find_non_json(value, MAX_DEPTH)
    if found is None:
        return None
    path, problem = found
    return f"{subject}{path[:_MAX_PATH_CHARS]} {problem}"


def _find_non_json(value: Any, levels: int) -> tuple[str, str] | None:
    """Returns the path of such a part, and its problem. `levels` is how much deeper it may nest."""
    if not isinstance(value, (dict, list, tuple)):
        if isinstance(value, _SCALARS) or _is_numpy_scalar(value):
            return None
        return "", f"has the type {type(value).__name__}: convert it to a string, number, list or dict"
    if levels == 0:
        return "", f"is circular, or nests deeper than {MAX_DEPTH} levels: flatten it"

    is_dict = isinstance(value, dict)
    for key, item in value.items() if isinstance(value, dict) else enumerate(value):
        if is_dict and not isinstance(key, str):
            return "", f"has a key of the type {type(key).__name__}: use strings as keys"
        # PERF: most parts are scalars, which need no call.
        found = None if isinstance(item, _SCALARS) else _find_non_json(item, levels - 1)
        if found is not None:
            return (f".{key}" if is_dict else f"[{key}]") + found[0], found[1]
    return None


def _is_numpy_scalar(value: Any) -> bool:
    """A number such as NumPy's int64 arrives as a plain number that is equal to it."""
    return (
        getattr(value, "shape", None) == ()
        and hasattr(value, "tolist")
        and isinstance(value.tolist(), _SCALARS)
    )
