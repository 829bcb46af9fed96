from __future__ import annotations

import concurrent.futures
import os
import time
import uuid
from collections.abc import Generator, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from .._errors import QuorateError
from ._bulk import BulkResult, TaskUpdate, change_all
from ._collected import save_files
from ._connections import to_base_url
from ._event_loops import Handover
from ._managers import Managers
from ._options import (
    Duration,
    Instant,
    ScheduleOptions,
    TaskFilter,
    TaskOptions,
    TaskRequest,
    WorkflowOptions,
    WorkflowRequest,
    convert,
    expand_submit,
    pack,
    require_booleans,
    to_limit,
    to_query,
    to_seconds,
)
from ._queues import QueueLimits, convert_limits
from ._read_ahead import ReadAheadWaits
from ._streams import StreamEvent, StreamReader, StreamWaits
from ._submit_batcher import SubmitBatcher
from ._submit_many import Submission, prepare, prepare_many, submit_many
from ._tasks import Submitted, Task, find_successor, require_value, to_submitted, to_task, wait_timeout_error

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

_MAX_ASYNC_CALLS = 16
_MAX_PAGE_SIZE = 1000

_Value = TypeVar("_Value")


def _await_future(
    future: concurrent.futures.Future[_Value], id: str, timeout: float | None, began: float
) -> _Value:
    try:
        return future.result(None if timeout is None else began + timeout - time.monotonic())
    except concurrent.futures.TimeoutError:
        raise wait_timeout_error(id, timeout) from None
    finally:
        future.cancel()


def prepare_workflow(tasks: Sequence[TaskRequest], options: WorkflowOptions) -> Submission:
    return prepare(convert({"tasks": tasks, **options}, WorkflowRequest))


class _Session:
    """The sockets, locks and threads of a client. None of them may be used after a fork."""

    def __init__(self, managers: Managers) -> None:
        self.managers = managers
        self.waits = ReadAheadWaits(managers)
        self.streams = StreamWaits(managers)
        self.threads = concurrent.futures.ThreadPoolExecutor(_MAX_ASYNC_CALLS, "quorate-client")
        self.handover = Handover()
        self.submits = SubmitBatcher(managers, self.threads, self.handover)


class QuorateClient:
    """A client for a Quorate cluster.

    Create one client for your whole program. Threads may share it, and it keeps working after a
    fork.

    `managers` lists all managers, or is the URL of a proxy in front of them. A string is split at
    commas. `managers` defaults to QUORATE_MANAGERS, or else to 127.0.0.1:7101, and the token
    defaults to QUORATE_TOKEN. No connection is opened until the first call.

    Each call is retried for up to `request_timeout`, at other managers too. After that
    time, the call raises a QuorateError with the code noLeader or overloaded, or with
    outcomeUnknown if the call may have been carried out. docs/reference/errors.md lists the codes
    with which the cluster refuses a call. Waits are not limited by `request_timeout`: once the
    client has reached a manager, a wait continues through an outage of any length.
    """

    def __init__(
        self,
        managers: str | Sequence[str] | None = None,
        token: str | None = None,
        *,
        request_timeout: Duration = 30,
    ) -> None:
        if managers is None:
            managers = os.environ.get("QUORATE_MANAGERS") or "127.0.0.1:7101"

        self._token = (os.environ.get("QUORATE_TOKEN", "") if token is None else token).strip()
        if not (self._token.isascii() and self._token.isprintable()):
            raise ValueError("token: expected one line that begins with quorate_")

        text = managers if isinstance(managers, str) else ",".join(managers)
        addresses = [address.strip() for address in text.split(",") if address.strip()]
        # An empty list is treated as an empty address, which `to_base_url` refuses.
        self._urls = [to_base_url(address, self._token) for address in addresses or [""]]
        self._request_timeout = to_seconds(request_timeout, "request_timeout")
        self._sessions: dict[int, _Session] = {}

    @property
    def _session(self) -> _Session:
        # Each process has its own session. A fork hook would not do, because uWSGI does not run them.
        pid = os.getpid()
        session = self._sessions.get(pid)
        if session is not None:
            return session

        # If two threads get here at once, `setdefault` gives both the same session.
        managers = Managers(self._urls, self._token, self._request_timeout)
        return self._sessions.setdefault(pid, _Session(managers))

    def _call(self, route: str, id: str = "", body: dict[str, Any] | None = None) -> dict[str, Any]:
        response: dict[str, Any] = self._session.managers.call(route, id, body)
        return response

    def _list(self, route: str, field: str, id: str = "", **query: Any) -> Iterator[dict[str, Any]]:
        while True:
            page = self._session.managers.call(route, id, query=query)
            yield from page[field]
            if page["cursor"] is None:
                return
            query["cursor"] = page["cursor"]

    def _submit(self, route: str, body: dict[str, Any], original_id: str = "") -> Submitted:
        return self._send(route, body.setdefault("id", str(uuid.uuid4())), body, original_id)

    def _send(self, route: str, id: str, body: dict[str, Any] | bytes, original_id: str = "") -> Submitted:
        try:
            response = self._session.managers.call(route, original_id, body)
        except QuorateError as error:
            error.task_id = id
            raise

        self._session.waits.forget_snapshot(id)
        return to_submitted(id, response)

    def submit(
        self, task: str | TaskRequest, /, input: Any = None, **options: Unpack[TaskOptions]
    ) -> Submitted:
        """Submits a task, and returns when the cluster has it on disk.

        `task` is the name of a handler, whose `input` is JSON or bytes, or a whole task such as
        {"run": ["date"]}. Raises TypeError for an unknown option or a task of the wrong shape, and
        QuorateError: invalidRequest, taskConflict, taskFinished, uniqueConflict, queueFull, stateFull.
        """
        return self._submit("submitTask", expand_submit(task, input, options))

    def submit_many(self, tasks: Iterable[TaskRequest]) -> list[Submitted]:
        """Submits tasks such as {"name": "resize", "input": "a.jpg"} in order, and returns a result for each.

        One request carries up to 1,000 tasks, and each request has its own `request_timeout`. The
        tasks are independent: if some are rejected, the others are still stored. The call then
        raises TasksRejectedError, whose `results` say what has happened to each task.
        """
        return self._send_many(prepare_many(tasks))

    def _send_many(self, submissions: list[Submission]) -> list[Submitted]:
        session = self._session
        submitted = submit_many(session.managers, submissions)
        session.waits.expect(submitted)
        return submitted

    def run(
        self,
        name: str,
        input: Any = None,
        *,
        wait_timeout: Duration | None = None,
        **options: Unpack[TaskOptions],
    ) -> Any:
        """Submits a task, waits for it, and returns the value that its handler returned.

        Raises TaskFailedError if the task does not succeed, or WaitTimeoutError after
        `wait_timeout`. The task continues even if you stop waiting. This method can also
        raise the errors of `submit` and `wait_for`, which then always have a `task_id`.
        """
        seconds = to_limit(wait_timeout, "wait_timeout")
        id = self.submit(name, input, **options).id
        began = time.monotonic()

        task = self._wait(id, seconds, began)
        while successor := find_successor(task):
            task = self._wait(successor, seconds, began)
        return require_value(task)

    def wait_for(self, id: str, timeout: Duration | None = None) -> Task:
        """Waits until a task or workflow has finished, whether or not it succeeded, and returns it.

        The wait continues through an outage. Raises WaitTimeoutError after `timeout`. If
        waiting longer cannot help, it raises a QuorateError with `task_id`. The code is then
        taskNotFound, tokenInvalid, shuttingDown after `close`, or certificateUntrusted if the
        managers now belong to another cluster.

        To wait for the tasks of `submit_many`, call this for each task in the same order. The client
        then fetches many results with each request.
        """
        seconds = to_limit(timeout)
        if seconds == 0 and (task := self.get_task(id)).is_finished:
            return task
        return self._wait(id, seconds, time.monotonic())

    def _wait(self, id: str, timeout: float | None, began: float) -> Task:
        return _await_future(self._session.waits.wait_for(id), id, timeout, began)

    def stream(
        self, id: str, *, follow: bool = True, timeout: Duration | None = None
    ) -> Generator[StreamEvent, None, None]:
        """Yields what a task emits, from its first chunk until the task has finished.

        The `type` of an event is "chunk", "reset" or "end". After a reset, discard the earlier chunks
        of that step. A task that fails raises nothing here, so check the task in the last event. With
        `follow=False`, the loop ends after the chunks that are stored now.

        The stream continues through a failover or an outage, without losing or repeating a chunk.
        Raises WaitTimeoutError if the stream has not ended after `timeout`, and the other
        errors of `wait_for`. If you leave the loop, the task continues.
        """
        seconds = to_limit(timeout)
        reader, began = StreamReader(self._session.streams, id, follow), time.monotonic()
        while not reader.is_done:
            page = _await_future(reader.request_page(), id, seconds, began)
            yield from reader.read_events(page)

    def get_task(self, id: str) -> Task:
        """The task as it is now. Raises QuorateError: taskNotFound."""
        return to_task(self._call("getTask", id))

    def save_files(
        self, id: str, directory: str | os.PathLike[str], *, allow_failed: bool = False
    ) -> list[str]:
        """Saves the files that a task has collected in a new or empty folder, and returns their paths in it.

        This is a preview.

        The files appear only after their checksum has been confirmed. Only an admin and the token
        that has submitted the task may read them. The files of a task that has failed may be
        incomplete, and need `allow_failed`. Raises QuorateError: taskNotFinished, permissionDenied,
        filesNotFound, filesUnavailable (the node is down), filesGone.
        """
        require_booleans(allow_failed=allow_failed)
        return save_files(self._session.managers, id, directory, allow_failed)

    def list_tasks(self, *, limit: int | None = None, **filter: Unpack[TaskFilter]) -> list[Task]:
        """Returns all tasks that match, or the first `limit` of them, as in `list_tasks(state="failed")`.

        Unfinished tasks come first, in the order of submission, followed by finished tasks, newest
        first. Raises TypeError for an unknown filter, and QuorateError: invalidRequest.
        """
        if limit is not None and (not isinstance(limit, int) or limit < 1):
            raise QuorateError(f"limit: expected a whole number from 1, got {limit!r}", code="invalidRequest")
        page_size = min(limit or _MAX_PAGE_SIZE, _MAX_PAGE_SIZE)

        # A task that finishes between two requests is found twice. The later version is kept.
        tasks: dict[str, Task] = {}
        for view in self._list("listTasks", "tasks", limit=page_size, **to_query(filter)):
            tasks[view["id"]] = to_task(view)
            if len(tasks) == limit:
                break
        return list(tasks.values())

    def count_tasks(self, **filter: Unpack[TaskFilter]) -> dict[str, Any]:
        """Returns the `total` and the `counts` by state of the matches: `count_tasks(label="import=7")`.

        Each task that existed at the call counts once, and still counts as unfinished if it ends
        during the count. A large array creates its elements gradually, so read the `subtasks` of the
        array itself instead. Raises TypeError for an unknown filter, and QuorateError: invalidRequest.
        """
        counts: dict[str, Any] = self._session.managers.call("countTasks", query=to_query(filter))
        return counts

    def retry(
        self,
        id: str,
        *,
        dependents: bool = False,
        fresh: bool = False,
        aborted_steps: Literal["repeat", "keep"] | None = None,
        after_rollback: bool = False,
    ) -> Task:
        """Runs a failed or cancelled task again, with all of its attempts restored.

        For a pending task, this ends the backoff. For a workflow or array, it retries the tasks that
        did not succeed. With `dependents`, the tasks that ended because of this task run again too.
        With `fresh`, the task loses its checkpoints and steps, so its side effects will happen again.
        `aborted_steps` says what to do with a step that returned after a cancel had aborted it.
        With `after_rollback`, the task runs although a rollback or cleanup has followed its failure,
        or although its parent has given up on it.

        Raises the errors of `submit`, and QuorateError: taskNotFound, taskNotFinished, retryRejected.
        If the task has succeeded, the code is taskFinished.
        """
        require_booleans(dependents=dependents, fresh=fresh, after_rollback=after_rollback)
        query = {
            "dependents": "retry" if dependents else "report",
            "checkpoints": "drop" if fresh else "keep",
        }
        if aborted_steps is not None:
            query["abortedSteps"] = aborted_steps
        if after_rollback:
            query["afterRollback"] = "true"

        view = self._session.managers.call("retryTask", id, query=query)
        # Without a view, the task has already succeeded after an earlier try of this call.
        return self.get_task(id) if view is None else to_task(view)

    def rerun(self, task_id: str, /, *, id: str | None = None, after_rollback: bool = False) -> Submitted:
        """Submits a copy of a finished task, with the same input and options, but without its dates.

        If you give the copy an `id`, repeating the call will not create a second task. Raises the errors
        of `submit`, and QuorateError: taskNotFound, taskNotFinished. For a workflow or one of its
        members, the code is invalidRequest. So it is for a failed or cancelled task, which needs `retry`
        unless it is outdated, undone or past its deadline. A child or a program's element that has succeeded
        can be rerun. After a rollback, the code is retryRejected, unless you pass `after_rollback`.
        """
        require_booleans(after_rollback=after_rollback)
        body: dict[str, Any] = {"afterRollback": True} if after_rollback else {}
        return self._submit("rerunTask", body if id is None else {**body, "id": id}, task_id)

    def cancel(self, id: str, *, reason: str | None = None, force: bool = False) -> Task:
        """Cancels a task or workflow.

        A running task ends when its code has stopped. With `force`, the task ends at once. If the task
        has ended with its undoing outstanding, the cancel begins that undoing, even after a child's
        irreversible step. Raises QuorateError: taskNotFound, taskFinished.
        """
        require_booleans(force=force)
        body: dict[str, Any] = {"force": force}
        if reason:
            body["reason"] = reason
        return to_task(self._call("cancelTask", id, body))

    def update_tasks(
        self, *, priority: int | None = None, run_at: Instant | None = None, **filter: Unpack[TaskFilter]
    ) -> BulkResult:
        """Changes the pending tasks that match, as in `update_tasks(state="delayed", run_at="now")`.

        `run_at` also ends a delay or backoff. Tasks that are submitted later are not affected. Raises
        TypeError if the filter is empty, or has an unknown field or a None, and QuorateError:
        invalidRequest.
        """
        update = convert({"priority": priority, "run_at": run_at}, TaskUpdate)
        return change_all(self._session.managers, "updateTasks", filter, update)

    def delete_tasks(self, *, dry_run: bool = False, **filter: Unpack[TaskFilter]) -> BulkResult:
        """Deletes the finished tasks that match, and their descendants: `delete_tasks(label="user=7")`.

        A task whose undoing is outstanding stays and counts as rejected, unless the filter has
        `undo="outstanding"`. With `dry_run`, the call only counts. Raises the errors of `update_tasks`.
        After any other error, repeat the call to delete the remaining tasks.
        """
        require_booleans(dry_run=dry_run)
        session = self._session
        try:
            return change_all(session.managers, "deleteTasks", filter, {}, dry_run=dry_run)
        finally:
            session.waits.forget_all_snapshots()

    def signal(self, id: str, name: str, value: Any = None, *, request_id: str | None = None) -> None:
        """Sends JSON or bytes to the `waitForSignal` of a handler that is written in TypeScript.

        Repeated calls with the same `request_id` send only one signal. Raises QuorateError:
        taskNotFound, taskFinished.
        """
        body = {"name": name, "requestId": request_id or str(uuid.uuid4()), **pack("value", value)}
        self._call("signalTask", id, body)

    def submit_workflow(self, tasks: Sequence[TaskRequest], **options: Unpack[WorkflowOptions]) -> Submitted:
        """Submits a graph of tasks.

        Either all tasks are stored or none. Each task needs an `id`, by which other tasks can name
        it in `depends_on`. Raises the same errors as `submit`, and QuorateError:
        dependencyNotFound.
        """
        return self._send_workflow(prepare_workflow(tasks, options))

    def _send_workflow(self, workflow: Submission) -> Submitted:
        if isinstance(workflow.outcome, QuorateError):
            raise workflow.outcome
        return self._send("submitWorkflow", workflow.id, workflow.json)

    def get_workflow(self, id: str) -> dict[str, Any]:
        """The WorkflowView of a workflow or array. Raises QuorateError: workflowNotFound."""
        return self._call("getWorkflow", id)

    def list_workflow_tasks(self, id: str) -> list[dict[str, Any]]:
        """The members of a workflow or array. Raises QuorateError: workflowNotFound."""
        return list(self._list("listWorkflowTasks", "tasks", id))

    def get_queue(self, name: str) -> dict[str, Any]:
        """The QueueView, with the queue's `settings` and `counts`, and whether it is `paused`."""
        return self._call("getQueue", name)

    def update_queue(self, name: str, **limits: Unpack[QueueLimits]) -> dict[str, Any]:
        """Changes only the given limits of a queue, and returns its QueueView. None removes a limit.

        Like the methods that pause and resume, this needs the role operate or the grant controlsQueues.
        Raises TypeError for an unknown limit, and QuorateError: invalidRequest, permissionDenied.
        """
        return self._call("updateQueue", name, convert_limits(limits, QueueLimits))

    def pause_queue(self, name: str) -> None:
        """Stops starting the tasks of a queue. Running tasks continue."""
        self._call("pause", body={"queue": name})

    def resume_queue(self, name: str) -> None:
        """Ends the pause of a queue, and any postponement. A paused group stays paused."""
        self._call("resume", body={"queue": name})

    def pause_group(self, queue: str, group: str) -> None:
        """Stops starting the tasks of one group of a queue. The other groups continue."""
        self._call("pauseGroup", queue, {"group": group})

    def resume_group(self, queue: str, group: str) -> None:
        """Ends the pause of one group of a queue, and any postponement of that group."""
        self._call("resumeGroup", queue, {"group": group})

    def upsert_schedule(self, id: str, **options: Unpack[ScheduleOptions]) -> dict[str, Any]:
        """Creates or changes a schedule, and returns its ScheduleView.

        A program can safely call this each time it starts. Give either a `task`, or a `workflow`
        with its "tasks" and options.
        """
        return self._call("upsertSchedule", body={"id": id, **convert(options, ScheduleOptions)})

    def list_schedules(self) -> list[dict[str, Any]]:
        """All ScheduleViews, sorted by id."""
        return list(self._list("listSchedules", "schedules"))

    def get_schedule(self, id: str) -> dict[str, Any]:
        """The ScheduleView, with the `next` due times. Raises QuorateError: scheduleNotFound."""
        return self._call("getSchedule", id)

    def pause_schedule(self, id: str) -> dict[str, Any]:
        """Stops a schedule from submitting tasks. Raises QuorateError: scheduleNotFound."""
        return self._call("pauseSchedule", id)

    def resume_schedule(self, id: str) -> dict[str, Any]:
        """Resumes a schedule from its next due time. Raises QuorateError: scheduleNotFound."""
        return self._call("resumeSchedule", id)

    def run_schedule(self, id: str, *, run_id: str | None = None) -> Submitted:
        """Submits a task of the schedule now. Repeated calls with the same `run_id` submit only one task.

        Raises the errors of `submit`, and QuorateError: scheduleNotFound.
        """
        response = self._call("triggerSchedule", id, {"runId": run_id or os.urandom(6).hex()})
        return Submitted(response["id"], response["existing"])

    def delete_schedule(self, id: str) -> None:
        """Deletes a schedule. Tasks that the schedule has already submitted will continue.

        Raises QuorateError: scheduleNotFound.
        """
        self._call("removeSchedule", id)

    def close(self) -> None:
        """Closes the connections, and fails open waits and streams with shuttingDown.

        A later call connects again.
        """
        session = self._sessions.pop(os.getpid(), None)
        if session:
            session.waits.close()
            session.streams.close()
            session.managers.connections.close()
            session.threads.shutdown(wait=False)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
