"""Sends inputs as JSON texts, which the managers store as they are.

The managers parse the rest of a request with JavaScript, which would turn {"42": 1.0, "7": 0.5} into
{"7": 0.5, "42": 1}.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .._exact import explain_non_json
from .._json import encode_json


def with_payloads(request: dict[str, Any]) -> dict[str, Any]:
    """Returns a copy of a task, workflow or schedule with serialized inputs.

    Any other request is returned as it is. Raises TypeError if an input or signal would change.
    """
    for field in ("task", "workflow"):
        if isinstance(request.get(field), dict):
            return {**request, field: with_payloads(request[field])}

    tasks = request.get("tasks")
    if isinstance(tasks, (list, tuple)):
        converted = [with_payloads(task) if isinstance(task, dict) else task for task in tasks]
        return {**request, "tasks": converted}

    if "value" in request:
        _check_json("value", request["value"])  # The request is a signal.

    run, array = request.get("run"), request.get("array")
    if not isinstance(run, Mapping) or run.get("type") != "handler":
        return request

    if run.get("input") is not None and "payload" not in run:
        request = {**request, "run": {**_without(run, "input"), "payload": _to_text(run["input"])}}
    if isinstance(array, Mapping) and isinstance(array.get("inputs"), (list, tuple)):
        payloads = [_to_text(input) for input in array["inputs"]]
        request = {**request, "array": {**_without(array, "inputs"), "payloads": payloads}}
    return request


def _check_json(subject: str, value: Any) -> None:
    problem = explain_non_json(subject, value)
    if problem is not None:
        raise TypeError(problem)


def _without(fields: Mapping[str, Any], name: str) -> dict[str, Any]:
    return {key: value for key, value in fields.items() if key != name}


def _to_text(input: Any) -> str:
    _check_json("input", input)
    # The field gives an error its path, as in "input.scores[2] is NaN".
    return encode_json({"input": input})[len('{"input":') : -1].decode()
