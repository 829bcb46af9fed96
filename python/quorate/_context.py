from __future__ import annotations

import math
import time
from collections.abc import Coroutine, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

from ._arguments import reads_arguments_at_once
from ._errors import NonRetryableError, QuorateError, StoppedError, final_error
from ._exact import MAX_DEPTH, explain_non_json
from ._process.attempt import Attempt
from ._process.channel import pack, unpack

if TYPE_CHECKING:
    from ._process.batch import BatchItem

# After emitting this much, a handler waits for the worker, and so learns if its stream is full. This is
# less than the largest allowed chunk, so a handler also waits for the verdict on an oversized chunk.
_MAX_UNCONFIRMED_BYTES = 256 << 10


class DependencyResult(NamedTuple):
    """How a dependency has ended. `value` is None unless it has succeeded."""

    id: str
    state: str
    value: Any
    exit_code: int | None
    output: str
    error: str | None


class _Stoppable:
    """The part of a context with which a handler notices that it must stop."""

    _attempt: Attempt | BatchItem

    @property
    def stop_reason(self) -> str | None:
        """Why the attempt must stop, such as "cancelled", "timeout" or "shutdown"; or None."""
        return self._attempt.notice_stop()

    def raise_if_stopped(self) -> None:
        """Raises StoppedError if the attempt must stop."""
        reason = self.stop_reason
        if reason is not None:
            raise StoppedError(reason)

    def wait_for_stop(self, seconds: float = math.inf) -> bool:
        """Like time.sleep, but returns True as soon as the attempt must stop."""
        deadline = time.monotonic() + seconds
        while self.stop_reason is None:
            remaining = deadline - time.monotonic()
            if remaining <= 0:
                return False
            self._attempt.pause(remaining)
        return True


class Context(_Stoppable):
    """The second argument of a handler.

    Other threads may use the context, but only until the handler returns. Its methods block. The
    methods that wait for the cluster also have an awaitable form, such as `aresults`.
    """

    def __init__(self, attempt: Attempt | BatchItem) -> None:
        self._attempt = attempt
        self._unconfirmed_bytes = 0
        run = attempt.run
        fields = run["context"]

        self.handler: str = run["handler"]
        self.epoch: int = run["epoch"]
        """The fencing token of this attempt. Each later assignment has a larger one."""
        self.task_id: str = fields["taskId"]
        """The same in all attempts, so it can serve as an idempotency key."""
        self.attempt: int = fields["attempt"]
        """1 for the first try."""
        self.max_attempts: int = fields["maxAttempts"]
        self.queue: str = fields["queue"]
        self.group: str = fields["group"]
        self.priority: int = fields.get("priority", 0)
        """The priority that the task had when this attempt was assigned."""
        self.labels: dict[str, str] = fields["labels"]
        self.headers: dict[str, str] = fields["headers"]
        self.submitted_at: int = fields["submittedAt"]
        """Milliseconds since 1970."""
        self.scheduled_at: int | None = fields.get("scheduledAt")
        """The due time of a schedule's run or of its copy, in milliseconds since 1970. Otherwise None."""
        self.devices: dict[str, list[str]] = fields["devices"]
        """The ids of this attempt's devices, by kind. No other attempt has them."""
        self.secrets: dict[str, str] = fields["secrets"]
        self.volumes: dict[str, str] = fields["volumes"]
        """The directories of the task's volumes, by name."""
        self.array_index: int | None = fields["arrayIndex"]
        self.array_size: int | None = fields["arraySize"]
        self.workflow_id: str | None = fields["workflowId"]
        self.workflow_member: str | None = fields["workflowMember"]
        self.parameters: dict[str, str] = fields["parameters"]

    def log(self, text: object) -> None:
        """Writes a line to the task's log, as `print` does."""
        self._attempt.log("stdout", f"{text}\n")

    def progress(self, value: Any, message: str | None = None) -> None:
        """Reports a fraction from 0 to 1, or any other JSON value of at most 16 KiB."""
        # `tolist` turns a number of NumPy or PyTorch into a plain number.
        if hasattr(value, "tolist"):
            value = value.tolist()
        if isinstance(value, float) and not math.isfinite(value):
            value = None
        self._attempt.send(self._attempt.encode("progress", "the progress", value=value, message=message))

    def emit(self, chunk: Any) -> None:
        """Adds a JSON value of at most 1 MiB to the task's stream, which `client.stream` reads.

        The call does not wait for the cluster, so a coroutine calls it without `await`. All chunks
        are stored before the task's result, and a new attempt withdraws the chunks of this attempt,
        unless a checkpoint has kept them.

        Raises a QuorateError with the code invalidChunk if the chunk is not JSON, is too large or
        contains a secret. If the stream outgrows 16 MiB, the task fails with checkpointsTooLarge.
        """
        try:
            line = self._attempt.encode("emit", "the chunk", value=chunk)
        except NonRetryableError as error:
            raise final_error("invalidChunk", str(error)) from None

        # PERF: the worker checks every chunk, but a reply for each word would stall the event loop. So
        # we wait for the worker's verdict only if a refusal is likely.
        self._unconfirmed_bytes += len(line)
        may_have_secret = any(text in line.decode() for text in self._attempt.run["secretTexts"])
        may_be_too_deep = line.count(b"[") + line.count(b"{") > MAX_DEPTH
        if may_have_secret or may_be_too_deep or self._unconfirmed_bytes > _MAX_UNCONFIRMED_BYTES:
            self._unconfirmed_bytes = 0
            self._call(self._attempt.encode("emit", "the chunk", value=chunk, confirm=True))
        else:
            self._attempt.send(line)

    def get_checkpoint(self, name: str, default: Any = None) -> Any:
        """Returns the value that `set_checkpoint` stored last, in any attempt of this task."""
        request = self._attempt.encode("getCheckpoint", "the checkpoint", name=name)
        return unpack(self._call(request), default)

    def set_checkpoint(self, name: str, value: Any, *, keep_chunks: bool | None = None) -> None:
        """Stores JSON or bytes with the task. Returns when the cluster has it on disk.

        `keep_chunks` says whether the chunks that you have emitted so far outlast a retry. If you emit
        both before and after a checkpoint without saying so, the task fails with invalidStep.
        """
        self._call(self._encode_checkpoint(name, value, keep_chunks))

    def results(self) -> list[DependencyResult]:
        """The results of the task's dependencies, in the order of `dependsOn`.

        Raises a QuorateError with the code resultsTooLarge if they exceed 32 MiB.
        """
        return list(self._read_results(collect=True))

    def stream_results(self) -> Iterator[DependencyResult]:
        """Like `results`, with one page in memory at a time, and so without a limit."""
        return self._read_results(collect=False)

    def _read_results(self, collect: bool) -> Iterator[DependencyResult]:
        cursor = None
        while True:
            request = self._attempt.encode("getResults", "the cursor", cursor=cursor, collect=collect)
            page = self._call(request)
            for result in page["results"]:
                yield DependencyResult(
                    result["id"],
                    result["state"],
                    unpack(result),
                    result["exitCode"],
                    result["output"],
                    result["error"],
                )
            cursor = page["cursor"]
            if cursor is None:
                return

    async def aget_checkpoint(self, name: str, default: Any = None) -> Any:
        """Like `get_checkpoint`, without blocking the event loop."""
        return await self._attempt.call_in_thread(lambda: self.get_checkpoint(name, default))

    @reads_arguments_at_once
    def aset_checkpoint(
        self, name: str, value: Any, *, keep_chunks: bool | None = None
    ) -> Coroutine[Any, Any, None]:
        """Like `set_checkpoint`, without blocking the event loop. Calls are stored in their order."""
        return self._acall(self._encode_checkpoint(name, value, keep_chunks))

    async def _acall(self, request: bytes) -> None:
        await self._attempt.call_in_thread(lambda: self._call(request))

    async def aresults(self) -> list[DependencyResult]:
        """Like `results`, without blocking the event loop."""
        return await self._attempt.call_in_thread(self.results)

    def _encode_checkpoint(self, name: str, value: Any, keep_chunks: bool | None) -> bytes:
        fields = {"name": name, "keepChunks": keep_chunks, **pack(value)}
        # The worker decides, because a task that began under 0.13.0 may still store converted values.
        fields["converted"] = explain_non_json("value", fields.get("value"))
        return self._attempt.encode("setCheckpoint", "the checkpoint", **fields)

    def _call(self, request: bytes) -> dict[str, Any]:
        reply = self._attempt.call(request)
        if "error" not in reply:
            return reply

        self.raise_if_stopped()
        error = QuorateError(reply["error"]["message"], code=reply["error"]["code"])
        error._is_final = reply["nonRetryable"]
        raise error


class BatchContext(_Stoppable):
    """The second argument of a batched handler. It reports a stop when all of its items must stop."""

    def __init__(self, attempt: Attempt, items: list[BatchItem]) -> None:
        self._attempt = attempt
        self.items = [Context(item) for item in items]
        """The context of each item's task, in the order of the inputs."""
        self.handler = self.items[0].handler
        self.queue = self.items[0].queue
        self.group = self.items[0].group

        # With these fields, a middleware that was written for single tasks can report on a batch. There
        # are no `headers` or `labels`, because the first task's tenant must not apply to the other tasks.
        first = self.items[0]
        self.task_id = first.task_id
        """The first task's id, for logs. It is no idempotency key, because a retry can have other items."""
        self.attempt = first.attempt
        self.max_attempts = first.max_attempts
        self.log = first.log

    if not TYPE_CHECKING:

        def __getattr__(self, name):
            raise AttributeError(f"a BatchContext has no {name!r}: the Context of each task is in `items`")
