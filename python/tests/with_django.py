"""The Django backend with real transactions on two databases, and a client that only records its submits."""

import asyncio
import sys
import tempfile
import unittest
from contextlib import suppress
from pathlib import Path
from unittest import mock

import django
from asgiref.sync import async_to_sync
from django.conf import settings


def backend(**options):
    return {"BACKEND": "quorate.django.QuorateBackend", "OPTIONS": {"token": "", **options}}


settings.configure(
    DATABASES={
        name: {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"} for name in ("default", "other")
    },
    TASKS={"default": backend(prefix="site"), "now": backend(prefix="", enqueue_on_commit=False)},
)
django.setup()

from django.core.exceptions import ImproperlyConfigured  # noqa: E402
from django.db import transaction  # noqa: E402
from django.tasks import default_task_backend, task  # noqa: E402
from django.tasks.signals import task_enqueued  # noqa: E402
from django.test import TestCase, override_settings  # noqa: E402

from quorate.client import QuorateClient, QuorateError, Submitted  # noqa: E402
from quorate.django import QuorateBackend  # noqa: E402
from quorate.django._discovery import import_project  # noqa: E402


@task
def work(value):
    pass


def existing(value):
    pass


later = task(existing)


def fail():
    raise ZeroDivisionError


class BackendTests(unittest.TestCase):
    def setUp(self):
        self.tried, self.bodies, self.errors = [], [], {}

        def submit(_, route, body):
            [value] = body["run"]["input"]["args"]
            self.tried.append(value)
            self.bodies.append(body)
            if value in list(self.errors):
                raise self.errors[value]
            return Submitted("earlier" if value == "unique" else body["id"], existing=False)

        self.enterContext(mock.patch.object(QuorateClient, "_submit", submit))

    def test_a_task_is_submitted_at_the_commit_under_its_id(self):
        announced = []

        def receive(task_result, **_):
            announced.append(task_result.id)

        task_enqueued.connect(receive)
        with transaction.atomic():
            result, joined = work.enqueue(1), work.enqueue("unique")
            id = result.id
            self.assertEqual([self.tried, announced, result.enqueued_at], [[], [], None])
        self.assertEqual([self.bodies[0]["id"], joined.id, announced], [id, "earlier", [id, "earlier"]])
        self.assertIsNotNone(result.enqueued_at)

    def test_a_rollback_drops_only_its_own_tasks(self):
        with transaction.atomic():
            work.enqueue(1)
            with suppress(ZeroDivisionError), transaction.atomic():
                work.enqueue(2)
                fail()
            with transaction.atomic():
                work.enqueue(3)
        with suppress(ZeroDivisionError), transaction.atomic():
            work.enqueue(4)
            fail()
        work.enqueue(5)
        self.assertEqual(self.tried, [1, 3, 5])

    def test_all_databases_must_commit(self):
        with transaction.atomic("other"):
            with transaction.atomic():
                work.enqueue(1)
            with suppress(ZeroDivisionError), transaction.atomic():
                work.enqueue(2)
                fail()
            with suppress(ZeroDivisionError), transaction.atomic("other"):
                with transaction.atomic():
                    work.enqueue(3)
                fail()
            self.assertEqual(self.tried, [])
        self.assertEqual(self.tried, [1])

    def test_the_task_of_a_commit_hook_does_not_wait_for_another_database(self):
        with suppress(ZeroDivisionError), transaction.atomic("other"):
            with transaction.atomic():
                transaction.on_commit(lambda: work.enqueue(1))
                transaction.on_commit(lambda: async_to_sync(work.aenqueue)(2))
            transaction.on_commit(lambda: work.enqueue(3))
            self.assertEqual(self.tried, [1, 2, 3])
            work.enqueue(4)
            fail()
        self.assertEqual(self.tried, [1, 2, 3])

    def test_a_commit_hook_waits_for_a_transaction_of_its_own(self):
        def hook():
            with transaction.atomic():
                work.enqueue(1)
                self.assertEqual(self.tried, [])
            with suppress(ZeroDivisionError), transaction.atomic():
                work.enqueue(2)
                fail()
            with transaction.atomic("other"):
                work.enqueue(3)

        with transaction.atomic("other"):
            with transaction.atomic():
                transaction.on_commit(hook)
            self.assertEqual(self.tried, [1])
        self.assertEqual(self.tried, [1, 3])

    def test_a_discarded_task_is_logged_once(self):
        with self.assertLogs("quorate.django", "DEBUG") as logs:
            with transaction.atomic():
                work.enqueue(1)
                with suppress(ZeroDivisionError), transaction.atomic():
                    work.enqueue(2)
                    fail()
            with suppress(ZeroDivisionError), transaction.atomic("other"), transaction.atomic():
                work.enqueue(3)
                fail()
        seen = [(each.levelname, *each.task_result.args) for each in logs.records]
        self.assertEqual(seen, [("DEBUG", 2), ("DEBUG", 3)])

    def test_aenqueue_sees_the_transaction_of_its_caller(self):
        with transaction.atomic():
            async_to_sync(work.aenqueue)(1)
            self.assertEqual(self.tried, [])
        async_to_sync(work.aenqueue)(2)
        self.assertEqual(self.tried, [1, 2])

    def test_arguments_are_taken_at_the_call(self):
        mail = {"number": 1}
        enqueuing = work.aenqueue(mail)
        with transaction.atomic():
            work.enqueue(mail)
            mail["number"] = 2
        asyncio.run(enqueuing)
        self.assertEqual(self.tried, [{"number": 1}] * 2)

    def test_a_task_need_not_have_the_name_of_its_function(self):
        # Since Django 6.1, `__reduce__` leads to an import of that name, which is no task here.
        with mock.patch.object(type(later), "__reduce_ex__", side_effect=AssertionError):
            result = later.using(priority=1).enqueue(1)
        self.assertEqual([self.tried, result.task.func, result.task.priority], [[1], existing, 1])

    def test_bad_arguments_raise_inside_the_transaction(self):
        with transaction.atomic():
            self.assertRaises(TypeError, work.enqueue, object())
            self.assertRaisesRegex(QuorateError, "NaN", work.enqueue, float("nan"))
            self.assertRaisesRegex(
                QuorateError, r"args\[0\] has a key of the type int", work.enqueue, {1: "a"}
            )

    def test_some_tasks_are_submitted_at_once(self):
        with transaction.atomic():
            work.using(backend="now").enqueue(1)
            self.assertEqual(self.tried, [1])
        transaction.set_autocommit(False)
        self.addCleanup(transaction.set_autocommit, True)
        with transaction.atomic():
            work.enqueue(2)
        transaction.commit()
        self.assertEqual(self.tried, [1, 2])

    def test_a_failed_submit_skips_no_hook_and_every_loss_is_logged(self):
        self.errors = {1: QuorateError(code="queueFull"), 3: QuorateError(code="outcomeUnknown")}
        with (
            self.assertLogs("quorate.django") as logs,
            self.assertRaises(QuorateError) as caught,
            transaction.atomic(),
        ):
            for value in 1, 2, 3, 4:
                work.enqueue(value)
            transaction.on_commit(lambda: self.tried.append("hook"))
        self.assertEqual([caught.exception.code, self.tried], ["queueFull", [1, 2, 3, "hook"]])
        seen = [(*each.task_result.args, "was not submitted" in each.getMessage()) for each in logs.records]
        self.assertEqual(seen, [(1, True), (3, False), (4, True)])

    def test_the_failing_hook_of_another_library_loses_no_task(self):
        with self.assertRaises(ZeroDivisionError), transaction.atomic():
            transaction.on_commit(fail)
            work.enqueue(1)
        self.assertEqual(self.tried, [1])

    def test_a_process_that_is_ended_logs_its_remaining_tasks(self):
        self.errors = {1: SystemExit()}
        with self.assertLogs("quorate.django") as logs, self.assertRaises(SystemExit), transaction.atomic():
            work.enqueue(1)
            work.enqueue(2)
        self.assertEqual([self.tried, [each.task_result.args for each in logs.records]], [[1], [[1], [2]]])

    def test_a_test_case_can_run_the_hooks(self):
        with transaction.atomic():
            with TestCase.captureOnCommitCallbacks(execute=True):
                work.enqueue(1)
            self.assertEqual(self.tried, [1])
        self.assertEqual(self.tried, [1])

    def test_names_and_their_check(self):
        work.enqueue(1)
        work.using(backend="now").enqueue(2)
        self.assertEqual(
            [each["run"]["name"] for each in self.bodies], [f"site:{__name__}.work", f"{__name__}.work"]
        )
        for options in {"prefix": "a b"}, {"prefix": False}, {"old_prefixes": "a"}, {"skip_apps": "a"}:
            params = backend(**{"prefix": "site", **options})
            self.assertRaises(ImproperlyConfigured, QuorateBackend, "a", params)

    def test_a_project_without_a_prefix_does_not_start(self):
        for params in backend(), backend(prefix=None), backend(old_prefixes=["site"]):
            with (
                override_settings(TASKS={"default": params}),
                self.assertRaisesRegex(ImproperlyConfigured, 'needs a "prefix".*"prefix": "" keeps'),
                override_settings(INSTALLED_APPS=["quorate.django"]),
            ):
                pass

    def test_a_view_hears_of_an_outage_before_gunicorn_ends_it(self):
        self.assertEqual(default_task_backend.client._request_timeout, 10)

    def test_an_app_for_another_queue_is_named_and_can_be_skipped(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "legacy").mkdir()
        (folder / "legacy/tasks.py").write_text("import another_queue")
        self.enterContext(mock.patch.object(sys, "path", [str(folder), *sys.path]))
        self.enterContext(override_settings(INSTALLED_APPS=["legacy"]))
        self.assertRaisesRegex(
            ImportError, r'app legacy .*another_queue.*"skip_apps": \["legacy"\]', import_project
        )
        with override_settings(TASKS={"default": backend(prefix="site", skip_apps=["legacy"])}):
            import_project()
