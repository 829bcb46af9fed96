from __future__ import annotations

import copy
import functools
import re
import uuid
from collections.abc import Coroutine
from typing import Any

from asgiref.sync import sync_to_async
from django.core.exceptions import ImproperlyConfigured
from django.tasks import DEFAULT_TASK_QUEUE_NAME, Task
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils import timezone

from .._arguments import reads_arguments_at_once
from ..client import QuorateClient, QuorateError
from ..client._managers import encode_body
from ..client._options import expand_task
from ._commits import Submit, defer_to_commit
from ._discovery import find_task
from ._results import BACKEND_HEADER, PRIORITY_HEADER, copy_with, create_result, to_result

_OPTIONS = (
    "managers",
    "token",
    "request_timeout",
    "defaults",
    "tasks",
    "prefix",
    "old_prefixes",
    "enqueue_on_commit",
    "skip_apps",
)
# A view must be able to catch the error before gunicorn ends its process, which happens after 30 s.
_REQUEST_TIMEOUT_SECONDS = 10
_PREFIX = re.compile(r"([A-Za-z0-9][A-Za-z0-9._-]*)?")

# Backends share their clients, because Django creates a backend for each thread or ASGI request.
_get_client = functools.cache(QuorateClient)


def _to_name(prefix: str, path: str) -> str:
    return f"{prefix}:{path}" if prefix else path


class QuorateTask(Task):  # type: ignore[misc]
    """Django's own `aenqueue` would read its arguments only when it is awaited."""

    __slots__ = ()

    @reads_arguments_at_once
    def aenqueue(self, /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        enqueuing: Coroutine[Any, Any, Any] = self.get_backend().aenqueue(self, args, kwargs)
        return enqueuing


class QuorateBackend(BaseTaskBackend):  # type: ignore[misc]
    """A backend for `django.tasks` that submits tasks to a Quorate cluster.

    It takes the following OPTIONS. An unknown or malformed option raises ImproperlyConfigured.

    managers, token, request_timeout   the arguments of QuorateClient, but the timeout is 10 s by default
    defaults, tasks     TaskOptions for all tasks, and for single tasks by their paths
    prefix              required. It keeps the handlers of this project apart from those of other projects
    old_prefixes        earlier prefixes, whose tasks still run. "" stands for names without a prefix
    enqueue_on_commit   False submits at once, even inside a transaction
    skip_apps           the installed apps whose module `tasks` must not be imported
    """

    task_class = QuorateTask
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)

        unknown = self.options.keys() - _OPTIONS
        if unknown:
            name = next(iter(unknown))
            raise ImproperlyConfigured(f"TASKS[{alias!r}] has no option {name!r}, only {', '.join(_OPTIONS)}")
        for name in "old_prefixes", "skip_apps":
            if not isinstance(self.options.get(name, []), (list, tuple)):
                raise ImproperlyConfigured(f"the option {name!r} of TASKS[{alias!r}] must be a list")

        if self.options.get("prefix") is None:
            raise ImproperlyConfigured(
                f'TASKS[{alias!r}] needs a "prefix" in its OPTIONS, such as the name of your project. '
                "Otherwise two projects on one cluster would run each other's tasks. If this project has "
                'run without a prefix, "prefix": "" keeps the names of its tasks. '
                "See docs/guides/django.md#changing-the-prefix"
            )

        self._enqueues_on_commit = self.options.get("enqueue_on_commit", True)
        self._prefixes = [self.options["prefix"], *self.options.get("old_prefixes", [])]
        for prefix in self._prefixes:
            if not (isinstance(prefix, str) and _PREFIX.fullmatch(prefix)):
                raise ImproperlyConfigured(
                    f"TASKS[{alias!r}] has the prefix {prefix!r}. A prefix must begin with a letter or a "
                    "digit, and can also contain dots, hyphens and underscores"
                )

    @property
    def client(self) -> QuorateClient:
        """A client for what `django.tasks` lacks, such as cancelling. A result's id is its task id."""
        managers = self.options.get("managers")
        return _get_client(
            tuple(managers) if isinstance(managers, list) else managers,
            self.options.get("token"),
            request_timeout=self.options.get("request_timeout", _REQUEST_TIMEOUT_SECONDS),
        )

    def get_handler_name(self, task: Any) -> str:
        """The name under which `client.submit`, schedules and other languages reach a `@task`."""
        return _to_name(self._prefixes[0], task.module_path)

    def list_handler_names(self, task: Any) -> list[str]:
        """The names under which workers offer a `@task`: the current one, then those of `old_prefixes`."""
        return [_to_name(prefix, task.module_path) for prefix in self._prefixes]

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Returns when the cluster has the task on disk. Raises what QuorateClient.submit does.

        Inside `transaction.atomic` it only checks the arguments, and returns a result that has its id. The
        task is submitted when the transaction commits, and the commit raises the errors of the submit.
        """
        submit = self._prepare(task, args, kwargs)
        is_deferred = self._enqueues_on_commit and defer_to_commit(submit)
        if not is_deferred:
            submit.send()
            submit.announce()
        return submit.result

    @reads_arguments_at_once
    def aenqueue(self, task: Any, args: Any, kwargs: Any) -> Coroutine[Any, Any, Any]:
        """Like `enqueue`. It submits in another thread, so that a failover cannot block the async ORM."""
        return self._asend(self._prepare(task, args, kwargs))

    async def _asend(self, submit: Submit) -> Any:
        # Only the thread of the ORM can see its transactions.
        is_deferred = self._enqueues_on_commit and await sync_to_async(defer_to_commit)(submit)
        if not is_deferred:
            await sync_to_async(submit.send, thread_sensitive=False)()
            await task_enqueued.asend(type(self), task_result=submit.result)
        return submit.result

    def get_result(self, result_id: str) -> Any:
        """Reads a task. Raises TaskResultDoesNotExist if it is not submitted yet, or was deleted."""
        try:
            stored = self.client.get_task(result_id)
        except QuorateError as error:
            if error.code in ("taskNotFound", "invalidRequest"):
                raise TaskResultDoesNotExist(result_id) from error
            raise

        prefix, _, path = (stored.fields["run"] or {}).get("name", "").rpartition(":")
        definition = find_task(path) if prefix in self._prefixes else None
        if definition is None:
            raise TaskResultDoesNotExist(result_id)
        return to_result(definition, self.alias, stored)

    def _choose_options(self, task: Any) -> dict[str, Any]:
        """What the task itself sets wins over the option `tasks`, which wins over `defaults`."""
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
        return options

    def _prepare(self, task: Any, args: Any, kwargs: Any) -> Submit:
        """Builds a submit. Bad arguments raise now, while a transaction can still be rolled back."""
        self.validate_task(task)
        # Django checks here that the arguments are JSON.
        result = create_result(copy_with(task, backend=self.alias), "", args, kwargs)

        options = self._choose_options(task)
        input = {"args": result.args, "kwargs": result.kwargs}
        request = expand_task({"name": self.get_handler_name(task), "input": input, **options})
        request.setdefault("id", str(uuid.uuid4()))
        result = copy_with(result, id=request["id"])

        # This refuses what would not arrive as it was sent, such as the key 1, which Django lets pass.
        encode_body(request)
        # A copy, so that a later change to the result's arguments does not reach the task.
        body = copy.deepcopy(request)

        client = self.client

        def send() -> None:
            submitted = client._submit("submitTask", body)
            # Change the frozen result in place, because the caller may already hold it. The id changes
            # if a unique key has matched an earlier task.
            object.__setattr__(result, "id", submitted.id)
            object.__setattr__(result, "enqueued_at", timezone.now())

        return Submit(result, client, send, lambda: task_enqueued.send(type(self), task_result=result))
