"""Runs Django's tasks in a worker."""

from __future__ import annotations

import inspect
import socket
import traceback
from typing import Any, cast

from django.tasks import TaskContext, TaskResultStatus, task_backends
from django.tasks.base import TaskError
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json

from .._context import Context
from .._errors import NonRetryableError, PostponeError
from .._process.attempt import Attempt
from .._process.failures import qualify
from .._registry import Handler, registry
from ._backend import QuorateBackend
from ._discovery import import_project, list_tasks
from ._results import BACKEND_HEADER, PRIORITY_HEADER, copy_with, create_result, parse_arguments, to_datetime


def register_tasks(discovers: bool) -> None:
    """Registers each imported `@task` as a handler. With `discovers`, imports the project first.

    The tasks of other backends are included, because `using(backend=...)` can send them to Quorate.
    """
    backends = {
        backend.alias: backend for backend in task_backends.all() if isinstance(backend, QuorateBackend)
    }
    if not backends:
        return
    if discovers:
        import_project()

    classes = {alias: type(backend) for alias, backend in backends.items()}
    for task in list_tasks().values():
        runner = _Runner(task, classes)
        function = runner.run_async if inspect.iscoroutinefunction(task.func) else runner.run
        names = {name for backend in backends.values() for name in backend.list_handler_names(task)}
        for name in sorted(names):
            registry.add(name, Handler(function, qualifies_errors=True))


class _Runner:
    """The handler for one `@task`. It sends Django's signals around each attempt.

    The signals use `send_robust`, so that an error in a receiver cannot cause finished work to be retried.
    """

    def __init__(self, task: Any, backends: dict[str, type[QuorateBackend]]) -> None:
        self._task = task
        self._backends = backends

    def run(self, input: Any, context: Context) -> Any:
        result = self._begin(input, context)
        sender = self._backends[result.backend]
        task_started.send_robust(sender, task_result=result)

        try:
            result = _succeed(result, _call(result))
        except Exception as error:
            task_finished.send_robust(sender, task_result=_fail(result, error, context))
            raise

        task_finished.send_robust(sender, task_result=result)
        return result.return_value

    async def run_async(self, input: Any, context: Context) -> Any:
        result = self._begin(input, context)
        sender = self._backends[result.backend]
        await task_started.asend_robust(sender, task_result=result)

        try:
            result = _succeed(result, await _call(result))
        except Exception as error:
            await task_finished.asend_robust(sender, task_result=_fail(result, error, context))
            raise

        # The work is done, so a stop that comes now must not cancel it.
        cast(Attempt, context._attempt).on_stop = lambda: None
        await task_finished.asend_robust(sender, task_result=result)
        return result.return_value

    def _begin(self, input: Any, context: Context) -> Any:
        """Returns Django's TaskResult for an attempt that is starting."""
        arguments = parse_arguments(input)
        if arguments is None:
            raise NonRetryableError(f'the input of {context.handler} must be {{"args": [], "kwargs": {{}}}}')

        alias = context.headers.get(BACKEND_HEADER, self._task.backend)
        task = copy_with(
            self._task,
            backend=alias if alias in self._backends else next(iter(self._backends)),
            queue_name=context.queue,
            priority=int(context.headers.get(PRIORITY_HEADER, self._task.priority)),
        )

        now = timezone.now()
        return copy_with(
            create_result(task, context.task_id, *arguments),
            status=TaskResultStatus.RUNNING,
            enqueued_at=to_datetime(context.submitted_at),
            started_at=now,
            last_attempted_at=now,
            # Django counts attempts by the length of this list. The nodes of earlier attempts are
            # unknown here, so this host stands in for them.
            worker_ids=[socket.gethostname()] * context.attempt,
        )


def _call(result: Any) -> Any:
    first = [TaskContext(task_result=result)] if result.task.takes_context else []
    return result.task.func(*first, *result.args, **result.kwargs)


def _succeed(result: Any, value: Any) -> Any:
    try:
        value = normalize_json(value)
    except (TypeError, ValueError) as error:
        raise NonRetryableError(f"the task's result cannot be written as JSON: {error}") from None
    return copy_with(
        result, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now(), _return_value=value
    )


def _fail(result: Any, error: Exception, context: Context) -> Any:
    if isinstance(error, PostponeError):
        return copy_with(result, status=TaskResultStatus.READY)

    errors = [TaskError(exception_class_path=qualify(type(error)), traceback=traceback.format_exc())]
    if isinstance(error, NonRetryableError) or context.attempt >= context.max_attempts:
        return copy_with(result, status=TaskResultStatus.FAILED, finished_at=timezone.now(), errors=errors)
    return copy_with(result, status=TaskResultStatus.READY, errors=errors)
