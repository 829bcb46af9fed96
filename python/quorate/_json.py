"""Writes inputs, results and checkpoints as JSON."""

from __future__ import annotations

import json
import math
import os
import re
from collections.abc import AsyncGenerator, Generator, Iterable, Iterator
from typing import Any

BYTES = (bytes, bytearray, memoryview)


def encode_json(fields: dict[str, Any]) -> bytes:
    """Raises TypeError or ValueError if JSON cannot hold a value."""
    try:
        text = _encoder.encode(fields)
    except (TypeError, ValueError) as error:
        # The encoder does not convert keys, and does not say where it has found a NaN. So make a
        # plain copy, look for such a number, and try again.
        try:
            plain = _convert_keys(fields)
        except RecursionError:
            # The value probably contains itself, which the first error explains better.
            raise error from None

        non_finite = next(_find_non_finite(plain, ""), None)
        if non_finite is not None:
            path, number = non_finite
            raise ValueError(f"{path.lstrip('.')} is {number}: use None or a string") from None
        text = _encoder.encode(plain)

    # UTF-8 cannot hold half of a surrogate pair. It becomes an escape like \ud83d, which JSON allows.
    return text.encode("utf-8", "backslashreplace")


def check_distinct_keys(text: bytes) -> None:
    """Raises ValueError if two keys of a dict, such as 1 and "1", have become the same string."""
    # PERF: most texts have no key that can have been a number, a boolean or None.
    if _END_OF_CONVERTED_KEY.search(text):
        json.loads(text, object_pairs_hook=_to_dict, parse_int=str)


def _to_dict(pairs: Iterable[tuple[Any, Any]]) -> dict[Any, Any]:
    fields: dict[Any, Any] = {}
    for key, value in pairs:
        if key in fields:
            raise ValueError(f"two keys of a dict both become {key!r}: use only strings as keys")
        fields[key] = value
    return fields


def _find_non_finite(value: Any, path: str) -> Iterator[tuple[str, str]]:
    """Yields the path and the text of each NaN or infinity, such as (".value.scores[2]", "NaN")."""
    if isinstance(value, float) and not math.isfinite(value):
        yield path, json.dumps(value)
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from _find_non_finite(key, f"a key of {path.lstrip('.')}")
            yield from _find_non_finite(item, f"{path}.{key}")
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _find_non_finite(item, f"{path}[{index}]")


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
    if isinstance(value, (Generator, AsyncGenerator)):
        raise TypeError("Quorate does not run a generator: use a list, or context.emit in place of yield")
    raise TypeError(f"it contains a value of the type {type(value).__name__}")


def _convert_keys(value: Any) -> Any:
    """Returns a copy in which `_to_json` has converted both values and keys, such as NumPy integers."""
    if isinstance(value, dict):
        return _to_dict((_convert_key(key), _convert_keys(item)) for key, item in value.items())
    if isinstance(value, (list, tuple)):
        return [_convert_keys(item) for item in value]
    return value if isinstance(value, _SCALARS) else _convert_keys(_to_json(value))


def _convert_key(key: Any) -> Any:
    # A tuple is left to the encoder, whose error says that the key is at fault.
    return key if isinstance(key, (*_SCALARS, tuple)) else _to_json(key)


_SCALARS = (str, int, float, type(None))
_END_OF_CONVERTED_KEY = re.compile(rb'":(?:(?<=\d":)|(?<=true":)|(?<=false":)|(?<=null":))')
_encoder = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_to_json)
