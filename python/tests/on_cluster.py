"""The client against three managers with TLS, which test/e2e/python/python-package.test.ts starts."""

import asyncio
import json
import os
import signal
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

from quorate.client import (
    AsyncQuorateClient,
    QuorateClient,
    QuorateError,
    TaskFailedError,
    TasksRejectedError,
    WaitTimeoutError,
)

PIDS = json.loads(os.environ["MANAGER_PIDS"])
client = QuorateClient()


class Calls(unittest.TestCase):
    def assert_code(self, code, call, *args, **options):
        with self.assertRaises((QuorateError, TaskFailedError)) as caught:
            call(*args, **options)
        self.assertEqual(caught.exception.code, code, caught.exception)

    def test_values(self):
        for value in None, b"", b"\xff" * 100_000, {"é": [2**63 + 1, "x" * 100_000]}:
            self.assertEqual(client.run("echo", value, timeout=60, resources={"memory_mib": 1}), value)

    def test_errors(self):
        self.assert_code("own", client.run, "fail", max_attempts=1)
        self.assert_code("taskNotFound", client.wait_for, "absent")
        self.assert_code("invalidRequest", client.wait_for, "not an id")
        self.assert_code("invalidRequest", client.submit, "echo", priority=5000)
        self.assert_code("bodyTooLarge", client.submit, "echo", "x" * (33 << 20))
        self.assert_code("permissionDenied", client.submit, {"run": ["true"]})

    def test_only_the_ca_of_the_token_is_trusted(self):
        for ending in "0" * 32, "system":
            other = QuorateClient(token=os.environ["QUORATE_TOKEN"][:-32] + ending)
            self.assert_code("certificateUntrusted", other.get_task, "a")

    def test_wait_signal_and_cancel(self):
        first, second = (client.submit("approve").id for _ in range(2))
        self.assertRaises(WaitTimeoutError, client.wait_for, first, "50ms")
        client.signal(first, "go", b"yes")
        self.assertEqual(client.wait_for(first).value, b"yes")
        self.assertEqual(client.wait_for(first, 0).state, "succeeded")
        for _ in range(2):
            client.cancel(second, reason="not needed", force=True)
        self.assertEqual(client.wait_for(second).state, "cancelled")

    def test_workflows_and_schedules(self):
        tasks = [
            {"id": "a", "name": "echo", "input": 1},
            {"id": "b", "name": "echo", "input": 2, "depends_on": [{"id": "a"}]},
        ]
        client.upsert_schedule("s", workflow={"tasks": tasks, "fail_fast": True}, every=timedelta(days=1))
        run, repeat = (client.run_schedule("s", run_id="first") for _ in range(2))
        self.assertEqual([run.existing, repeat.existing, repeat.id], [False, True, run.id])
        for id in client.submit_workflow(tasks).id, run.id:
            self.assertEqual(client.wait_for(id).state, "succeeded")
            self.assertEqual(client.get_workflow(id)["size"], 2)
            self.assertEqual(
                [client.get_task(each["id"]).value for each in client.list_workflow_tasks(id)], [1, 2]
            )
        self.assertEqual(
            [client.pause_schedule("s")["paused"], client.resume_schedule("s")["paused"]], [True, False]
        )
        self.assertEqual([each["every"] for each in client.list_schedules()], [86_400_000])
        client.delete_schedule("s")
        self.assert_code("scheduleNotFound", client.get_schedule, "s")

    def test_rerun(self):
        original = client.wait_for(client.submit("echo", b"\xff", labels={"hook": "7"}).id)
        self.assertEqual(client.wait_for(client.rerun(original.id).id).value, b"\xff")

        copy, repeat = (client.rerun(original.id, id="again") for _ in range(2))
        self.assertEqual(
            [copy.id, copy.existing, repeat.id, repeat.existing], ["again", False, "again", True]
        )
        self.assertEqual(len(client.list_tasks(label="hook=7")), 3)
        self.assertEqual(client.count_tasks(label="hook=7")["total"], 3)
        self.assert_code("taskNotFinished", client.rerun, client.submit("echo", delay="1d").id)

    def test_queue_control(self):
        own = {"acme_inc": {"concurrency": 2, "rate_limit": {"max": 1, "per": timedelta(minutes=1)}}}
        client.update_queue("q", rate_limit={"max": 14, "per": 1}, max_pending=9, group_limits=own)
        client.update_queue("q", max_pending=None, group_limits={"acme_inc": {"concurrency": None}})
        settings = client.get_queue("q")["settings"]
        self.assertEqual([settings["rateLimit"]["per"], settings["maxPending"]], [1000, None])
        self.assertEqual(
            settings["groupLimits"],
            {"acme_inc": {"concurrency": None, "rateLimit": {"max": 1, "per": 60_000, "burst": None}}},
        )
        self.assertRaises(TypeError, client.update_queue, "q", per_group={"concurency": 1})

        client.pause_queue("q")
        client.pause_group("q", "acme")
        self.assertEqual(
            [client.get_queue("q")[name] for name in ("paused", "pausedGroups")], [True, ["acme"]]
        )
        client.resume_queue("q")
        client.resume_group("q", "acme")
        self.assertFalse(any(client.get_queue("q").get(name) for name in ("paused", "pausedGroups")))
        self.assert_code("invalidRequest", client.pause_queue, None)

    def test_arrays(self):
        for array, values in [
            ({"inputs": [1, None]}, [1, None]),
            ({"matrix": {"a": ["x", "y"]}}, [None, None]),
            ({"from": 1, "to": 2}, [None, None]),
        ]:
            id = client.wait_for(client.submit("echo", array=array).id).id
            elements = client.list_workflow_tasks(id)
            self.assertEqual([client.get_task(each["id"]).value for each in elements], values)

    def test_submit_many_and_list_tasks(self):
        request = {"name": "echo", "delay": "1h", "labels": {"test": "many"}}
        ids = [task.id for task in client.submit_many([request] * 1100)]

        def list_ids(**filter):
            return [task.id for task in client.list_tasks(label="test=many", **filter)]

        tomorrow = datetime.now(timezone.utc) + timedelta(days=1)
        self.assertEqual(list_ids(), ids)
        self.assertEqual(list_ids(limit=3, state="delayed", at_most_once=False, until=tomorrow), ids[:3])
        self.assertEqual(list_ids(since=tomorrow), [])
        self.assertEqual(client.submit_many([]), [])
        self.assert_code("invalidRequest", client.list_tasks, state="asleep")
        self.assert_code("invalidRequest", client.list_tasks, limit=0)

    def test_submit_many_rejects_only_the_bad_tasks(self):
        bad = [
            {"name": "echo", "priority": 5000, "id": "bad"},
            {"name": "echo", "input": float("nan")},
            {"run": ["true"]},
        ]
        with self.assertRaisesRegex(TasksRejectedError, "3 of 5 tasks .* at index 1: .*priority") as caught:
            client.submit_many([{"name": "echo", "input": 1}, *bad, {"name": "echo", "input": b"2"}])

        first, *errors, last = caught.exception.results
        self.assertEqual([client.wait_for(task.id).value for task in (first, last)], [1, b"2"])
        self.assertEqual([error.code for error in errors], [*["invalidRequest"] * 2, "permissionDenied"])
        self.assertEqual([errors[0].task_id, errors[0].path], ["bad", ["priority"]])

    def test_retry(self):
        id = client.wait_for(client.submit("failFirst", max_attempts=1).id).id
        client.retry(id, fresh=True)
        self.assertEqual(client.wait_for(id).state, "failed")
        client.retry(id, dependents=True, aborted_steps="keep", after_rollback=True)
        self.assertEqual(client.wait_for(id).state, "succeeded")
        self.assert_code("taskFinished", client.retry, id)

    def test_update_and_delete_by_filter(self):
        label = f"bulk={os.urandom(6).hex()}"
        task = {"name": "echo", "delay": "1h", "labels": dict([label.split("=")])}
        ids = [each.id for each in client.submit_many([task] * 3)]
        self.assertEqual(client.delete_tasks(label=label).total, 0)

        self.assertEqual(client.update_tasks(label=label, priority=4, run_at="now").changed, 3)
        self.assertEqual([client.wait_for(id).fields["priority"] for id in ids], [4] * 3)

        counted = client.delete_tasks(label=label, dry_run=True)
        self.assertEqual([counted.total, counted.changed], [3, 0])
        self.assertEqual(client.delete_tasks(label=label, has_group=False).changed, 3)
        self.assertEqual(client.list_tasks(label=label), [])

    def test_stream(self):
        id = client.submit("speak").id
        events = client.stream(id)
        first = next(events)
        self.assertEqual([first.type, first.step, first.value], ["chunk", "before", 1])
        self.assertEqual(list(client.stream(id, follow=False)), [first])
        self.assertRaises(WaitTimeoutError, list, client.stream(id, timeout=0.05))

        client.cancel(id)
        self.assertEqual([event.task.state for event in events], ["cancelled"])
        self.assert_code("taskNotFound", list, client.stream("absent"))

    def test_fork_during_a_wait(self):
        id = client.submit("approve").id
        with ThreadPoolExecutor() as threads:
            waiting = threads.submit(client.wait_for, id)
            client.run("echo")
            pid, is_right = os.fork(), False
            try:
                is_right = all(client.run("echo", [pid, n], wait_timeout=60) == [pid, n] for n in range(10))
            finally:
                if pid == 0:
                    os._exit(not is_right)
                client.signal(id, "go", 1)
            self.assertEqual([is_right, os.waitpid(pid, 0)[1], waiting.result().value], [True, 0, 1])

    def test_async_submits_share_a_request_but_not_their_errors(self):
        client.update_queue("one-place", max_pending=1)
        options = [{"queue": "one-place", "delay": "1h"}] * 2 + [{"priority": "high"}] + [{}] * 200

        async def main():
            async with AsyncQuorateClient() as other:
                calls = (other.submit("echo", n, **each) for n, each in enumerate(options))
                return await asyncio.gather(*calls, return_exceptions=True)

        results = asyncio.run(main())
        [full] = [each for each in results[:2] if isinstance(each, QuorateError)]
        self.assertEqual([full.code, full.retry_after], ["queueFull", 1])
        self.assertEqual([results[2].code, results[2].path], ["invalidRequest", ["priority"]])
        self.assertRegex(str(results[2]), r"^[^[]*priority")
        self.assertEqual([client.wait_for(each.id).value for each in results[3:]], list(range(3, 203)))

    def test_a_loop_of_waits(self):
        tasks = client.submit_many({"name": "echo", "input": n} for n in range(300))
        self.assertEqual([client.wait_for(task.id).value for task in tasks], list(range(300)))

    def test_many_waits_take_two_threads(self):
        async def main():
            async with AsyncQuorateClient() as other:
                id = (await other.submit("approve")).id
                before = threading.active_count()
                waits = asyncio.gather(*(other.wait_for(id) for _ in range(1100)))
                with self.assertRaises(WaitTimeoutError):
                    await other.wait_for(id, 0.2)
                self.assertLessEqual(threading.active_count(), before + 3)
                self.assertEqual(await other.run("echo", 1), 1)
                await other.signal(id, "go", 2)
                self.assertEqual({each.value for each in await waits}, {2})

        asyncio.run(main())


class Failover(unittest.TestCase):
    """The client begins at the leader. The caller checks that the label has 120 tasks."""

    def test_a_freeze_and_a_kill(self):
        def run(n):
            if n == 20:
                os.kill(PIDS[0], signal.SIGSTOP)
            if n == 80:
                os.kill(PIDS[0], signal.SIGCONT)
                os.kill(PIDS[1], signal.SIGKILL)
            return client.run("echo", n, labels={"test": "failover"})

        async def read_async():
            return [event async for event in AsyncQuorateClient().stream(id, timeout=300)]

        id = client.submit("speak").id
        with ThreadPoolExecutor(2) as readers, ThreadPoolExecutor(8) as threads:
            streams = (
                readers.submit(list, client.stream(id, timeout=300)),
                readers.submit(asyncio.run, read_async()),
            )
            self.assertEqual(list(threads.map(run, range(120))), list(range(120)))
            client.signal(id, "go")

        for stream in streams:
            *chunks, end = stream.result()
            self.assertEqual([[chunk.value for chunk in chunks], end.task.state], [[1, 2], "succeeded"])
