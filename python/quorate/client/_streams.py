"""Reads the stream of a task, for both clients. src/client/stream.ts has the same rules.

A reader fetches pages until it has caught up, and then waits in a wait set (_waits.py), so all live
readers of a client share one long poll. Each page has a cursor that any later leader understands, which
is why a failover neither loses nor repeats a chunk. A reader asks for a page only when its caller has
consumed the previous page, so a slow caller holds one page in memory.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, Literal, Union

from ._tasks import Task, to_task
from ._waits import Wait, Waits


@dataclass(frozen=True)
class ChunkEvent:
    """The task has passed `value` to `emit`."""

    step: str
    """The step that has emitted the value. All chunks of a handler without steps have the same name."""
    value: Any
    type: Literal["chunk"] = "chunk"


@dataclass(frozen=True)
class ResetEvent:
    """Discard the chunks that you have received from this step, usually because it is being retried."""

    step: str
    type: Literal["reset"] = "reset"


@dataclass(frozen=True)
class EndEvent:
    """The last event of a stream. It has the finished task, which may have failed."""

    task: Task
    type: Literal["end"] = "end"


StreamEvent = Union[ChunkEvent, ResetEvent, EndEvent]
Page = dict[str, Any]
"""A StreamPage of docs/openapi.json."""


class StreamWaits(Waits[Page]):
    """Waits for pages. Streams have their own set, so that results of tasks never queue behind chunks."""

    def _parse_result(self, result: dict[str, Any]) -> Page:
        page: Page = result["stream"]
        return page

    def _poll_alone(self, wait: Wait, seconds: float) -> Page | None:
        query = {} if wait.cursor is None else {"cursor": wait.cursor}
        page: Page = self._managers.call(
            "getStream", wait.task_id, query=query, wait=None if wait.is_ready else seconds
        )
        has_news = page["cursor"] != wait.cursor or "task" in page
        return page if wait.is_ready or has_news else None


class StreamReader:
    """The position of one caller in a stream. Until `is_done`, request a page and read its events."""

    def __init__(self, waits: StreamWaits, task_id: str, follow: bool) -> None:
        self.is_done = False
        self._waits = waits
        self._follow = follow
        self._next = Wait(task_id, is_ready=True)
        self._steps_with_chunks: set[str] = set()
        """A reader gets a reset only for the steps of which it has received chunks."""

    def request_page(self) -> Future[Page]:
        return self._waits.add(self._next)

    def read_events(self, page: Page) -> Iterator[StreamEvent]:
        self._next = Wait(self._next.task_id, page["cursor"], is_ready=page["hasMore"])
        self.is_done = "task" in page or not (self._follow or page["hasMore"])

        # The stream has begun anew, as after a fresh retry, so all earlier chunks are withdrawn.
        if page["isRestarted"]:
            yield from map(ResetEvent, sorted(self._steps_with_chunks))
            self._steps_with_chunks.clear()

        for item in page["items"]:
            step = item["step"]
            if item["type"] == "chunks":
                self._steps_with_chunks.add(step)
                for value in json.loads(item["json"]) if "json" in item else item["values"]:
                    yield ChunkEvent(step, value)
            elif step in self._steps_with_chunks:
                self._steps_with_chunks.remove(step)
                yield ResetEvent(step)

        if "task" in page:
            yield EndEvent(to_task(page["task"]))
