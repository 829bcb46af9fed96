"""Writes inputs, results and checkpoints as JSON."""

from __future__ import annotations

import json
import math
import os
from collections.abc import Iterator
from typing import Any

BYTES = (bytes, bytearray, memoryview)


def encode_json(fields: dict[str, Any]) -> bytes:
    """Raises TypeError or ValueError if JSON cannot hold a value."""
    try:
        text = _encoder.encode(fields)
    except (TypeError, ValueError) as error:
        try:
            plain = _convert_keys(fields)
        except RecursionError:
            raise error from None
        for path, number in _find_non_finite(plain, ""):
            raise ValueError(f"{path.lstrip('.')} is {number}: use None or a string") from None
        text = _encoder.encode(plain)
    # Half of a surrogate pair becomes its escape in JSON.
    return text.encode("utf-8", "backslashreplace")


def _find_non_finite(value: Any, path: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, float) and not math.isfinite(value):
        yield path, json.dumps(value)
    elif isinstance(value, dict):
        for key, each in value.items():
            yield from _find_non_finite(key, f"a key of {path.lstrip('.')}")
            yield from _find_non_finite(each, f"{path}.{key}")
    elif isinstance(value, list):
        for index, each in enumerate(value):
            yield from _find_non_finite(each, f"{path}[{index}]")


def _to_json(value: Any) -> Any:
    """Converts the arrays and numbers of NumPy and PyTorch, dates, and common records."""
    for method in ("tolist", "isoformat"):
        if hasattr(value, method):
            return getattr(value, method)()
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json")
    import dataclasses
    import decimal
    import enum
    import uuid

    if isinstance(value, enum.Enum):
        return value.value
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, (decimal.Decimal, uuid.UUID, os.PathLike)):
        return str(value)
    raise TypeError(f"it contains a value of the type {type(value).__name__}")


def _convert_keys(value: Any) -> Any:
    """A copy in which `_to_json` has also converted the keys, such as the labels that NumPy has counted."""
    if isinstance(value, dict):
        return {_convert_key(key): _convert_keys(each) for key, each in value.items()}
    if isinstance(value, (list, tuple)):
        return [_convert_keys(each) for each in value]
    return value if isinstance(value, _SCALARS) else _convert_keys(_to_json(value))


def _convert_key(key: Any) -> Any:
    # A tuple is left to the encoder, whose error says that the key is at fault.
    return key if isinstance(key, (*_SCALARS, tuple)) else _to_json(key)


_SCALARS = (str, int, float, type(None))
_encoder = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_to_json)
