from __future__ import annotations

import asyncio
import functools
import time
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Sequence
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, TypeVar

from .._arguments import copy_argument, reads_arguments_at_once
from ._client import QuorateClient, prepare_workflow
from ._options import Duration, TaskOptions, TaskRequest, WorkflowOptions, expand_submit, to_limit
from ._streams import StreamEvent, StreamReader
from ._submit_batcher import PreparedTask
from ._submit_many import prepare_many
from ._tasks import Submitted, Task, find_successor, require_value, wait_timeout_error

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec, Self, Unpack

    _Arguments = ParamSpec("_Arguments")
_Value = TypeVar("_Value")


def _in_thread(
    method: Callable[Concatenate[QuorateClient, _Arguments], _Value],
) -> Callable[Concatenate[AsyncQuorateClient, _Arguments], Coroutine[Any, Any, _Value]]:
    """Turns a blocking method of QuorateClient into a coroutine that uses the client's threads."""

    @functools.wraps(method)
    def call(
        self: AsyncQuorateClient, /, *args: _Arguments.args, **kwargs: _Arguments.kwargs
    ) -> Coroutine[Any, Any, _Value]:
        args, kwargs = copy_argument((args, kwargs))
        return self._call_in_thread(lambda client: method(client, *args, **kwargs))

    return reads_arguments_at_once(call)


class AsyncQuorateClient:
    """QuorateClient for asyncio, with the same arguments and methods. It works in any event loop.

    The client sends up to 16 requests at once, in its own threads. Submits that are waiting to be
    sent share a request, but each has its own outcome. The submits to one group are stored in the
    order in which they started. Waits and streams do not occupy any of those threads. If you cancel
    a call, the cluster may still carry it out.

    A method reads its arguments when you call it, so you may change them before you await the call.
    """

    def __init__(
        self,
        managers: str | Sequence[str] | None = None,
        token: str | None = None,
        *,
        request_timeout: Duration = 30,
    ) -> None:
        self._client = QuorateClient(managers, token, request_timeout=request_timeout)

    list_tasks = _in_thread(QuorateClient.list_tasks)
    count_tasks = _in_thread(QuorateClient.count_tasks)
    retry = _in_thread(QuorateClient.retry)
    rerun = _in_thread(QuorateClient.rerun)
    get_task = _in_thread(QuorateClient.get_task)
    save_files = _in_thread(QuorateClient.save_files)
    cancel = _in_thread(QuorateClient.cancel)
    update_tasks = _in_thread(QuorateClient.update_tasks)
    delete_tasks = _in_thread(QuorateClient.delete_tasks)
    signal = _in_thread(QuorateClient.signal)
    get_workflow = _in_thread(QuorateClient.get_workflow)
    list_workflow_tasks = _in_thread(QuorateClient.list_workflow_tasks)
    get_queue = _in_thread(QuorateClient.get_queue)
    update_queue = _in_thread(QuorateClient.update_queue)
    pause_queue = _in_thread(QuorateClient.pause_queue)
    resume_queue = _in_thread(QuorateClient.resume_queue)
    pause_group = _in_thread(QuorateClient.pause_group)
    resume_group = _in_thread(QuorateClient.resume_group)
    upsert_schedule = _in_thread(QuorateClient.upsert_schedule)
    list_schedules = _in_thread(QuorateClient.list_schedules)
    get_schedule = _in_thread(QuorateClient.get_schedule)
    pause_schedule = _in_thread(QuorateClient.pause_schedule)
    resume_schedule = _in_thread(QuorateClient.resume_schedule)
    run_schedule = _in_thread(QuorateClient.run_schedule)
    delete_schedule = _in_thread(QuorateClient.delete_schedule)

    async def _call_in_thread(self, call: Callable[[QuorateClient], _Value]) -> _Value:
        client, began = self._client, time.monotonic()
        session = client._session

        def run() -> _Value:
            session.managers.check_answered_since(began)
            return call(client)

        return await asyncio.wrap_future(session.threads.submit(run))

    # PERF: the submits serialize their inputs at once, which saves a copy.

    @reads_arguments_at_once
    def submit(
        self, task: str | TaskRequest, /, input: Any = None, **options: Unpack[TaskOptions]
    ) -> Coroutine[Any, Any, Submitted]:
        """See QuorateClient.submit."""
        return self._submit(PreparedTask(expand_submit(task, input, options)))

    async def _submit(self, task: PreparedTask) -> Submitted:
        session = self._client._session
        submitted = await session.submits.add(task)
        session.waits.forget_snapshot(submitted.id)
        return submitted

    @reads_arguments_at_once
    def submit_many(self, tasks: Iterable[TaskRequest]) -> Coroutine[Any, Any, list[Submitted]]:
        """See QuorateClient.submit_many."""
        submissions = prepare_many(tasks)
        return self._call_in_thread(lambda client: client._send_many(submissions))

    @reads_arguments_at_once
    def submit_workflow(
        self, tasks: Sequence[TaskRequest], **options: Unpack[WorkflowOptions]
    ) -> Coroutine[Any, Any, Submitted]:
        """See QuorateClient.submit_workflow."""
        workflow = prepare_workflow(tasks, options)
        return self._call_in_thread(lambda client: client._send_workflow(workflow))

    @reads_arguments_at_once
    def run(
        self,
        name: str,
        input: Any = None,
        *,
        wait_timeout: Duration | None = None,
        **options: Unpack[TaskOptions],
    ) -> Coroutine[Any, Any, Any]:
        """See QuorateClient.run."""
        seconds = to_limit(wait_timeout, "wait_timeout")
        return self._run(self.submit(name, input, **options), seconds)

    async def _run(self, submitting: Coroutine[Any, Any, Submitted], seconds: float | None) -> Any:
        id = (await submitting).id
        began = time.monotonic()

        task = await self._wait(id, seconds, began)
        while successor := find_successor(task):
            task = await self._wait(successor, seconds, began)
        return require_value(task)

    async def wait_for(self, id: str, timeout: Duration | None = None) -> Task:
        """See QuorateClient.wait_for."""
        seconds = to_limit(timeout)
        if seconds == 0 and (task := await self.get_task(id)).is_finished:
            return task
        return await self._wait(id, seconds, time.monotonic())

    async def _wait(self, id: str, timeout: float | None, began: float) -> Task:
        return await self._await_future(self._client._session.waits.wait_for(id), id, timeout, began)

    async def _await_future(
        self, future: Future[_Value], id: str, timeout: float | None, began: float
    ) -> _Value:
        if future.done():
            return future.result()

        left = None if timeout is None else began + timeout - time.monotonic()
        try:
            return await asyncio.wait_for(self._client._session.handover.wrap(future), left)
        except asyncio.TimeoutError:
            raise wait_timeout_error(id, timeout) from None
        finally:
            future.cancel()

    async def stream(
        self, id: str, *, follow: bool = True, timeout: Duration | None = None
    ) -> AsyncGenerator[StreamEvent, None]:
        """See QuorateClient.stream. Use it with `async for`."""
        seconds = to_limit(timeout)
        reader, began = StreamReader(self._client._session.streams, id, follow), time.monotonic()
        while not reader.is_done:
            page = await self._await_future(reader.request_page(), id, seconds, began)
            for event in reader.read_events(page):
                yield event

    async def close(self) -> None:
        """See QuorateClient.close."""
        self._client.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
