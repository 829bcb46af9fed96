"""A client for the HTTP API: see docs/guides/python.md#the-client.

client = QuorateClient("127.0.0.1:7101")
client.run("add", {"a": 1, "b": 2}, timeout="1m")
"""

from .._errors import QuorateError
from ._async_client import AsyncQuorateClient
from ._bulk import BulkResult
from ._client import QuorateClient
from ._files import pack_files
from ._options import ScheduleOptions, TaskFilter, TaskOptions, TaskRequest, WorkflowOptions, WorkflowRequest
from ._queues import QueueLimits
from ._streams import ChunkEvent, EndEvent, ResetEvent, StreamEvent
from ._tasks import (
    InvalidPayloadError,
    Submitted,
    Task,
    TaskFailedError,
    TasksRejectedError,
    WaitTimeoutError,
)

__all__ = [
    "AsyncQuorateClient",
    "BulkResult",
    "ChunkEvent",
    "EndEvent",
    "InvalidPayloadError",
    "QueueLimits",
    "QuorateClient",
    "QuorateError",
    "ResetEvent",
    "ScheduleOptions",
    "StreamEvent",
    "Submitted",
    "Task",
    "TaskFailedError",
    "TaskFilter",
    "TaskOptions",
    "TaskRequest",
    "TasksRejectedError",
    "WaitTimeoutError",
    "WorkflowOptions",
    "WorkflowRequest",
    "pack_files",
]
