"""Added to shop/tasks.py of docs/guides/django.md, with the middleware of python.md, by django.test.ts."""

import asyncio
import os
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import sentry_sdk
import sqlalchemy
from django.db import connection
from django.tasks import default_task_backend, task
from django.tasks.exceptions import TaskResultDoesNotExist
from django.utils import timezone
from quorate import handler, middleware, set_process_concurrency
from sqlalchemy.orm import scoped_session, sessionmaker

set_process_concurrency(int(os.environ.get("CONCURRENCY", 1)))
events = []
sentry_sdk.init("http://key@127.0.0.1:1/1", before_send=lambda event, _: events.append(event), default_integrations=False)
Session = scoped_session(sessionmaker(sqlalchemy.create_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)))


@middleware
def remove_session(input, context):
    try:
        yield
    finally:
        Session.remove()


@task
async def count_async():
    return await Order.objects.acount() + await asyncio.to_thread(Order.objects.count)


@task(takes_context=True)
def find(context, *, until):
    if context.attempt < until:
        Order.objects.get(id=-1)
    return context.task_result.id, context.task_result.task.priority


@task
def query(text):
    with connection.cursor() as cursor:
        cursor.execute(text)
        return cursor.fetchall()


@task
def confirm_slowly():
    confirm_all.call([0])
    current.get().wait_for_stop()


@task
def enqueue_another():
    return count_open.enqueue().id


@handler
def alchemy(input, context):
    return Session.scalar(sqlalchemy.text("SELECT 1"))


@handler
def reported(input, context):
    return [each["tags"]["handler"] for each in events if each["tags"]["task_id"] == input]


@handler
async def checkpoints(input, context):
    await asyncio.gather(*(context.aset_checkpoint("a", n) for n in range(3)))
    context.set_checkpoint("b", input)
    return [await context.aget_checkpoint(name) for name in "ab"] + await context.aresults()


@handler
async def sessions(input, context):
    def find_session():
        [[pid]] = query.call("SELECT pg_backend_pid()")
        connection.close_at = 0  # As with CONN_MAX_AGE = 0.
        return pid

    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    return [await asyncio.to_thread(find_session) for _ in range(2)]


def finish(result):
    default_task_backend.client.wait_for(result.id, 60)
    result.refresh()
    return result


class Checks(unittest.TestCase):
    def setUp(self):
        self.client = default_task_backend.client

    def test_results(self):
        result = finish(find.using(priority=7).enqueue(until=2))
        self.assertEqual([result.return_value, result.attempts], [[result.id, 7], 2])
        self.assertEqual([each.exception_class_path for each in result.errors], ["shop.models.Order.DoesNotExist"])
        self.assertTrue(result.enqueued_at <= result.started_at < result.last_attempted_at <= result.finished_at)
        self.assertEqual(find.get_result(result.id).kwargs, {"until": 2})
        self.assertEqual(self.client.run("reported", result.id), ["mysite:shop.tasks.find"])
        result = finish(find.enqueue(until="a"))
        self.assertEqual([result.status, *(each.exception_class for each in result.errors)], ["FAILED", TypeError, TypeError])
        self.assertRegex(result.errors[1].traceback, r"tasks.py.*in find\nTypeError")

    def test_delay_and_cancel(self):
        later = timezone.now().replace(microsecond=0) + timedelta(hours=1)
        result = count_open.get_result(asyncio.run(count_open.using(run_after=later).aenqueue()).id)
        self.assertEqual([result.status, result.task.run_after, result.attempts], ["READY", later, 0])
        self.client.cancel(result.id)
        self.assertEqual(finish(result).errors[0].exception_class.__name__, "TaskFailedError")

    def test_only_tasks_are_run_or_read(self):
        other = self.client.submit("mysite:shop.tasks.finish").id
        self.assertEqual(self.client.get_task(other).fields["pendingReason"], "noSuchNode")
        for id in other, "no such id", "":
            self.assertRaises(TaskResultDoesNotExist, count_open.get_result, id)

    def test_a_task_can_enqueue(self):
        self.assertEqual(self.client.wait_for(finish(enqueue_another.enqueue()).return_value).state, "succeeded")

    def test_progress(self):
        result = confirm_slowly.enqueue()
        deadline = timezone.now() + timedelta(minutes=1)
        while (progress := self.client.get_task(result.id).fields["progress"]) is None:
            self.assertLess(timezone.now(), deadline)
        self.assertEqual([progress["fraction"], progress["message"]], [1, "1 orders"])
        self.client.cancel(result.id)
        finish(result)

    def test_checkpoints(self):
        ids = [self.client.submit("checkpoints", n).id for n in range(8)]
        self.assertEqual([self.client.wait_for(id).value for id in ids], [[2, n] for n in range(8)])

    def test_lost_connections_fail_no_attempt(self):
        for _ in range(2):
            names = ["mysite:shop.tasks.count_open", "mysite:shop.tasks.count_async", "alchemy"] * 4
            ids = [self.client.submit(name, max_attempts=1).id for name in names]
            self.assertEqual({self.client.wait_for(id).error for id in ids}, {None})
            others = "pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
            self.assertGreater(len(query.call(f"SELECT pg_terminate_backend(pid, 60000) FROM {others}")), 2)

    @unittest.skipIf("CONCURRENCY" in os.environ, "tasks in one process share their threads")
    def test_a_thread_keeps_its_connection_until_the_task_ends(self):
        first, second = self.client.run("sessions")
        self.assertEqual(first, second)
        deadline = timezone.now() + timedelta(minutes=1)
        while query.call(f"SELECT 1 FROM pg_stat_activity WHERE pid = {first}"):
            self.assertLess(timezone.now(), deadline)

    @unittest.skipIf("CONCURRENCY" in os.environ, "only a task with its own process is interrupted")
    def test_stop_ends_the_query(self):
        def is_running():
            return query.call("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'")

        id = self.client.submit("mysite:shop.tasks.query", {"args": ["SELECT pg_sleep(600)"]}, stop_timeout=0.1).id
        while not is_running():
            self.assertFalse(self.client.get_task(id).is_finished)
        self.client.cancel(id)
        self.assertIn("in query", self.client.wait_for(id).fields["result"]["output"])
        self.assertFalse(is_running())
