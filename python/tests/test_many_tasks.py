"""Many submits and waits of one client, against a manager whose requests a test can count and hold."""

import asyncio
import json
import threading
import unittest
from unittest import mock

from quorate.client import AsyncQuorateClient, QuorateClient, QuorateError
from quorate.client._managers import Managers


class FakeManager:
    """Replaces the HTTP exchange. A task has succeeded unless `states` says otherwise."""

    def __init__(self, test):
        self.requests = []
        self.stored = []
        self.states = {}
        self.value = "done"
        self.snapshots = 0
        patch = mock.patch.object(Managers, "_exchange", self._exchange)
        patch.start()
        test.addCleanup(patch.stop)

    def _exchange(self, url, call, copy):
        body = json.loads(call.body)
        # A real manager would hold a poll that adds no wait. Here the client repeats that poll at once.
        if call.route != "pollWaits" or body["add"]:
            self.requests.append(call.route)
        status, response = getattr(self, call.route)(body)
        return status, json.dumps(response).encode()

    def _store(self, task):
        if task.get("queue") == "full":
            return {"id": task["id"], "error": {"code": "queueFull", "detail": "full", "retryAfterMs": 1000}}
        self.stored.append(task["id"])
        return {"id": task["id"], "existing": False, "error": None}

    def submitTask(self, task):
        if task.get("priority") == "high":
            return 400, {"code": "invalidRequest", "detail": "bad", "path": ["priority"]}
        result = self._store(task)
        return (429, result["error"]) if result["error"] else (200, result)

    def submitTasks(self, tasks):
        for index, task in enumerate(tasks):
            if task.get("priority") == "high":
                return 400, {"code": "invalidRequest", "detail": "bad", "path": [index, "priority"]}
        return 200, {"results": [self._store(task) for task in tasks]}

    def pollWaits(self, body):
        self.snapshots += sum("immediate" in wait for wait in body["add"])
        results = []
        for wait in body["add"]:
            state = self.states.get(wait["taskId"], "succeeded")
            if state == "running" and "immediate" not in wait:
                state = "succeeded"
            task = {"id": wait["taskId"], "kind": "job", "state": state, "result": {"value": self.value}}
            results.append({"key": wait["key"], "task": task})
        return 200, {"set": "s", "results": results}


class BatchedSubmits(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.manager = FakeManager(self)
        self.client = AsyncQuorateClient("a:1,b:1", "")
        self.addAsyncCleanup(self.client.close)

    async def queue_up(self, *calls):
        """Starts the calls while all threads are busy. Returns their tasks, and a function to go on."""
        released = threading.Event()
        self.addCleanup(released.set)
        for _ in range(16):
            self.client._client._session.threads.submit(released.wait)
        tasks = [asyncio.ensure_future(call) for call in calls]
        await asyncio.sleep(0)
        return tasks, released.set

    async def submit_together(self, *calls):
        tasks, release = await self.queue_up(*calls)
        release()
        return await asyncio.gather(*tasks, return_exceptions=True)

    async def test_waiting_submits_share_requests(self):
        ids = [str(n) for n in range(2500)]
        results = await self.submit_together(*(self.client.submit("a", id=id) for id in ids))
        self.assertEqual([result.id for result in results], ids)
        self.assertEqual(self.manager.requests, ["submitTasks"] * 3)

    async def test_a_bad_submit_fails_alone(self):
        submit = self.client.submit
        first, unknown, nan, invalid, full, last = await self.submit_together(
            submit("a", id="first"),
            submit("a", countdown=1),
            submit("a", float("nan")),
            submit("a", id="invalid", priority="high"),
            submit("a", id="full", queue="full"),
            submit("a", id="last"),
        )
        self.assertEqual([first.id, last.id], self.manager.stored)
        self.assertIsInstance(unknown, TypeError)
        self.assertEqual(nan.code, "invalidRequest")
        self.assertEqual(
            [invalid.code, invalid.path, invalid.task_id], ["invalidRequest", ["priority"], "invalid"]
        )
        self.assertEqual([full.code, full.retry_after, full.task_id], ["queueFull", 1, "full"])

    async def test_a_submit_that_is_cancelled_in_the_queue_is_not_sent(self):
        (a, b, c), release = await self.queue_up(*(self.client.submit("a", id=id) for id in "abc"))
        b.cancel()
        release()
        await asyncio.gather(a, c)
        self.assertEqual(self.manager.stored, ["a", "c"])

    async def test_a_submit_that_is_cancelled_in_flight_leaves_its_batch_alone(self):
        (a, b), release = await self.queue_up(*(self.client.submit("a", id=id) for id in "ab"))
        loop, store = asyncio.get_running_loop(), self.manager.submitTasks

        def cancel_and_store(tasks):
            loop.call_soon_threadsafe(a.cancel)
            return store(tasks)

        self.manager.submitTasks = cancel_and_store
        release()
        self.assertEqual([(await b).id, a.cancelled()], ["b", True])

    async def test_an_array_and_a_large_input_get_their_own_requests(self):
        submit = self.client.submit
        await self.submit_together(
            submit("a"), submit("a", array={"from": 1, "to": 9}), submit("a"), submit("a", "x" * 300_000)
        )
        self.assertEqual(self.manager.requests, ["submitTask"] * 4)

    async def test_a_request_does_not_overtake_an_earlier_one_of_its_group(self):
        store, has_second_moved = self.manager.submitTask, threading.Event()
        released = self.client._client._session.submits._groups_released
        wait = released.wait

        def note_and_wait(timeout):
            has_second_moved.set()
            return wait(timeout)

        def hold_first(task):
            if task["id"] == "first":
                has_second_moved.wait()
            response = store(task)
            has_second_moved.set()
            return response

        released.wait, self.manager.submitTask = note_and_wait, hold_first
        ids = ["first", "second"]
        await self.submit_together(*(self.client.submit("a", "x" * 200_000, id=id, group="g") for id in ids))
        self.assertEqual(self.manager.stored, ids)

    async def test_the_submits_of_one_group_share_requests(self):
        await self.submit_together(*(self.client.submit("a", group="g") for _ in range(1500)))
        self.assertEqual(self.manager.requests, ["submitTasks"] * 2)

    async def test_closing_the_client_still_sends_what_waits(self):
        tasks, release = await self.queue_up(*(self.client.submit("a") for _ in range(2500)))
        await self.client.close()
        release()
        await asyncio.gather(*tasks)
        self.assertEqual(len(self.manager.stored), 2500)

    async def test_a_submit_is_not_sent_after_a_whole_timeout_of_silence(self):
        self.client._client._session.managers._timeout = 0
        with self.assertRaisesRegex(QuorateError, "was not sent"):
            await self.client.submit("a")


class LoopOfWaits(unittest.TestCase):
    def setUp(self):
        self.manager = FakeManager(self)
        self.client = QuorateClient("a:1,b:1", "")
        self.addCleanup(self.client.close)
        self.ids = [task.id for task in self.client.submit_many({"name": "a"} for _ in range(2000))]
        self.set_max_age(600)

    def set_max_age(self, seconds):
        patch = mock.patch("quorate.client._read_ahead._MAX_AGE_SECONDS", seconds)
        patch.start()
        self.addCleanup(patch.stop)

    def wait_for(self, id):
        """Also lets the client take in the rest of the response, so that timing changes no count."""
        task = self.client.wait_for(id)
        with self.client._session.waits._lock:
            return task

    def test_a_loop_needs_few_requests(self):
        self.assertEqual([self.wait_for(id).id for id in self.ids], self.ids)
        self.assertLess(len(self.manager.requests), 20)

    def test_an_unfinished_snapshot_is_not_returned_and_shrinks_the_window(self):
        self.manager.states = dict.fromkeys(self.ids[100:], "running")
        self.assertEqual({self.wait_for(id).state for id in self.ids[:300]}, {"succeeded"})
        self.assertLess(self.manager.snapshots, 4 * 300)

    def test_a_failure_is_read_again_because_it_may_have_been_retried(self):
        self.manager.states = {self.ids[1]: "failed"}
        self.wait_for(self.ids[0])
        self.manager.states = {}
        self.assertEqual(self.wait_for(self.ids[1]).state, "succeeded")

    def assert_is_read_again_after(self, change):
        self.wait_for(self.ids[0])
        self.manager.value = "new"
        change(self.ids[1])
        self.assertEqual(self.wait_for(self.ids[1]).value, "new")

    def test_an_old_snapshot_is_not_used(self):
        self.assert_is_read_again_after(lambda _: self.set_max_age(0))

    def test_a_submit_of_the_same_id_drops_its_snapshot(self):
        self.assert_is_read_again_after(lambda id: self.client.submit("a", id=id))

    def test_a_list_with_the_same_id_drops_its_snapshot(self):
        self.assert_is_read_again_after(lambda id: self.client.submit_many([{"name": "a", "id": id}]))

    def test_a_delete_drops_all_snapshots(self):
        with mock.patch("quorate.client._client.change_all"):
            self.assert_is_read_again_after(lambda _: self.client.delete_tasks(state="succeeded"))

    def test_large_results_end_the_window(self):
        for id in self.ids[:28]:
            self.wait_for(id)
        self.manager.value = "x" * 500_000
        for id in self.ids[28:100]:
            self.wait_for(id)
            held = self.client._session.waits._window.values()
            self.assertLess(sum(len(snapshot.result().value) for snapshot in held), 5_000_000)
