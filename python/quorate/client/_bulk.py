"""Changes all tasks that match a filter, as src/client/tasks/bulk.ts does."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, TypedDict

from .._errors import QuorateError
from ._managers import Managers
from ._options import Instant, TaskFilter, convert


class TaskUpdate(TypedDict, total=False):
    priority: int
    run_at: Instant


@dataclass(frozen=True)
class BulkResult:
    """What `update_tasks` or `delete_tasks` has done."""

    total: int
    """How many tasks were selected, including tasks that no longer matched when their turn came."""
    changed: int
    rejected_count: int
    """How many tasks could not be changed."""
    rejected: dict[str, QuorateError]
    """The errors of the first 100 of those tasks, by id."""
    descendants: int = 0
    """How many further members and children a delete removes with the selected tasks, also in a dry run."""


def change_all(
    managers: Managers, route: str, filter: TaskFilter, fields: dict[str, Any], *, dry_run: bool = False
) -> BulkResult:
    """The leader changes only some tasks per request, so this repeats the call until none is left."""
    request = {"filter": _convert_filter(filter), **fields}
    # The first call only selects the tasks. If it changed them and its response was lost, the repeated
    # call would select a different set of tasks.
    progress = managers.call(route, body={**request, "dryRun": True})
    while progress["isSearching"]:
        progress = managers.call(route, body={**request, "dryRun": True, "cursor": progress["cursor"]})

    while not dry_run and progress["cursor"] is not None:
        progress = managers.call(route, body={**request, "cursor": progress["cursor"]})

    rejected = {each["id"]: QuorateError(each["detail"], code=each["code"]) for each in progress["rejected"]}
    descendants = progress.get("descendants", 0)
    return BulkResult(
        progress["total"], progress["changed"], progress["rejectedCount"], rejected, descendants
    )


def _convert_filter(filter: TaskFilter) -> dict[str, Any]:
    if not filter:
        raise TypeError('the filter is empty: give it a field, such as state="failed"')
    # A list leaves such a field out. Here that would change more tasks than the caller has meant.
    for name, value in filter.items():
        if value is None:
            raise TypeError(f"{name} is None: give it a value, or leave it out")

    converted: dict[str, Any] = convert(filter, TaskFilter)
    return converted
