from __future__ import annotations

import functools
from typing import Any

from asgiref.sync import sync_to_async
from django.core.exceptions import ImproperlyConfigured
from django.tasks import DEFAULT_TASK_QUEUE_NAME
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils import timezone

from ..client import QuorateClient, QuorateError
from ._discovery import find_task
from ._results import BACKEND_HEADER, PRIORITY_HEADER, changed, create_result, to_result

_OPTIONS = ("managers", "token", "request_timeout", "defaults", "tasks")

# Django creates a backend for each thread, and under ASGI for each request.
_get_client = functools.cache(QuorateClient)


class QuorateBackend(BaseTaskBackend):  # type: ignore[misc]
    """Its OPTIONS are the arguments of QuorateClient, and two with TaskOptions.

    `defaults` applies to all tasks. `tasks` has options for single ones, by their paths.
    """

    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        for name in self.options.keys() - _OPTIONS:
            raise ImproperlyConfigured(f"TASKS[{alias!r}] has no option {name!r}, only {', '.join(_OPTIONS)}")

    @property
    def client(self) -> QuorateClient:
        """For what `django.tasks` lacks, such as waits and cancels. It takes the ids of results."""
        managers = self.options.get("managers")
        return _get_client(
            tuple(managers) if isinstance(managers, list) else managers,
            self.options.get("token"),
            request_timeout=self.options.get("request_timeout", 30),
        )

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Returns when the cluster has the task on disk. Raises what QuorateClient.submit does."""
        result = self._submit(task, args, kwargs)
        task_enqueued.send(type(self), task_result=result)
        return result

    async def aenqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Unlike Django's default, it leaves the thread of the async ORM free during a failover."""
        result = await sync_to_async(self._submit, thread_sensitive=False)(task, args, kwargs)
        await task_enqueued.asend(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        """Raises TaskResultDoesNotExist, also once the cluster no longer keeps the task."""
        try:
            stored = self.client.get(result_id)
        except QuorateError as error:
            if error.code in ("taskNotFound", "invalidRequest"):
                raise TaskResultDoesNotExist(result_id) from error
            raise
        definition = find_task((stored.fields["run"] or {}).get("name", ""))
        if definition is None:
            raise TaskResultDoesNotExist(result_id)
        return to_result(definition, self.alias, stored)

    def _submit(self, task: Any, args: Any, kwargs: Any) -> Any:
        self.validate_task(task)
        # Django checks here that the arguments are JSON.
        result = create_result(changed(task, backend=self.alias), "", args, kwargs)
        options = {
            "queue": task.queue_name,
            **self.options.get("defaults", {}),
            **self.options.get("tasks", {}).get(task.module_path, {}),
        }
        if task.queue_name != DEFAULT_TASK_QUEUE_NAME:
            options["queue"] = task.queue_name
        if task.priority != 0:
            options["priority"] = int(task.priority)
        if task.run_after is not None:
            options.update(run_at=task.run_after.timestamp(), delay=None)
        own = {BACKEND_HEADER: self.alias, PRIORITY_HEADER: str(options.get("priority") or 0)}
        options["headers"] = {**options.get("headers", {}), **own}
        input = {"args": result.args, "kwargs": result.kwargs}
        id = self.client.submit(task.module_path, input, **options).id
        return changed(result, id=id, enqueued_at=timezone.now())
