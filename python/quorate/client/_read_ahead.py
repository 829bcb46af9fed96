"""Makes a loop of `wait_for` over the tasks of `submit_many` fast.

Such a loop would need a round trip for each task, although most tasks have long finished when their turn
comes. So a wait also asks for *snapshots* of the next tasks of the list, which are called the *window*. A
later wait whose task has succeeded in its snapshot is a *hit*, and needs no request.

- Only a success is used, because somebody may have retried a failed task since its snapshot.
- The hits of one window determine the size of the next. So if the tasks are slow, or the caller waits in
  another order, the wasted snapshots are at most a fixed multiple of the waits.
- A snapshot is answered at once, so a loop that is left early leaves no wait behind.

Without snapshots, such a loop takes almost four times as long (`results` in bench/width.ts).
"""

from __future__ import annotations

import time
from concurrent.futures import Future

from ._managers import Managers
from ._tasks import Submitted, Task
from ._waits import TaskWaits, Wait

_WINDOW_GROWTH = 4
_MAX_WINDOW_TASKS = 1000
_MAX_WINDOW_CHARS = 4 << 20
# After this time, a task may well have been deleted, and its id used again.
_MAX_AGE_SECONDS = 1.0
# A program that never waits must not keep the ids of all its tasks.
_MAX_EARLIER_IDS = 50_000


class ReadAheadWaits(TaskWaits):
    def __init__(self, managers: Managers) -> None:
        super().__init__(managers)
        self._next_ids: dict[str, str] = {}
        """For each task that nobody has waited for, the task after it in its list."""
        self._window: dict[str, Future[Task]] = {}
        self._window_began = 0.0
        self._window_chars = 0
        self._hits = 0

    def expect(self, tasks: list[Submitted]) -> None:
        """Remembers the order of tasks that were just submitted."""
        ids = [task.id for task in tasks]
        with self._lock:
            if len(self._next_ids) > _MAX_EARLIER_IDS:
                self._next_ids.clear()
            self._next_ids.update(zip(ids, ids[1:]))
            for id in self._window.keys() & ids:
                self.forget_snapshot(id)

    def forget_snapshot(self, id: str) -> None:
        """Call this after a submit, because the id may belong to a new task now."""
        # PERF: threads that only submit must not compete for the lock.
        if id in self._window:
            with self._lock:
                self._window.pop(id, None)

    def forget_all_snapshots(self) -> None:
        """Call this after a delete by filter, which does not say which tasks are gone."""
        with self._lock:
            self._window = {}

    def wait_for(self, id: str) -> Future[Task]:
        """Like `add`, but the future may be done already."""
        if not isinstance(id, str):
            return self.add(Wait(id))

        with self._lock:
            next_id = self._next_ids.pop(id, None)
            snapshot = self._window.pop(id, None)
            is_fresh = time.monotonic() - self._window_began < _MAX_AGE_SECONDS
            task = _get_task(snapshot) if is_fresh else None
            if snapshot is not None and task is not None and _is_final(task):
                self._hits += 1
                return snapshot

            future = self.add(Wait(id))
            is_on_its_way = snapshot is not None and not snapshot.done()
            is_window_useful = is_on_its_way or (task is not None and task.is_finished)
            if next_id is not None and not (is_window_useful and self._window):
                self._open_window(next_id)
            return future

    def _open_window(self, first_id: str) -> None:
        size = min(_MAX_WINDOW_TASKS, max(1, _WINDOW_GROWTH * self._hits))
        self._cancel_snapshots()
        self._window = {}
        self._window_began = time.monotonic()
        self._window_chars = self._hits = 0

        id: str | None = first_id
        while id is not None and id not in self._window and len(self._window) < size:
            self._window[id] = self.add(Wait(id, is_snapshot=True))
            self._window[id].add_done_callback(self._weigh)
            id = self._next_ids.get(id)

    def _weigh(self, snapshot: Future[Task]) -> None:
        """Ends the window early if the inputs or results are large."""
        task = _get_task(snapshot)
        if task is None:
            return

        with self._lock:
            self._window_chars += len(repr((task.fields.get("run"), task.fields.get("result"))))
            if self._window_chars > _MAX_WINDOW_CHARS:
                self._cancel_snapshots()

    def _cancel_snapshots(self) -> None:
        self._window = {id: snapshot for id, snapshot in self._window.items() if not snapshot.cancel()}


def _get_task(snapshot: Future[Task] | None) -> Task | None:
    if snapshot is None or not snapshot.done() or snapshot.cancelled() or snapshot.exception():
        return None
    return snapshot.result()


def _is_final(task: Task) -> bool:
    """A retry can reopen an array that has succeeded, or a task that depends on the retried task."""
    return task.state == "succeeded" and task.fields.get("kind") == "job" and not task.fields.get("dependsOn")
