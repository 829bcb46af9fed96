"""An asynchronous call takes its arguments as they are at the call, and not when it is awaited."""

import asyncio
import inspect
import json
import sys
import unittest
from unittest import mock

from quorate import Context
from quorate.client import AsyncQuorateClient, QuorateClient, QuorateError
from quorate.client._managers import Managers

# The arguments of each method that takes an object. They are built from one dict and one bytearray.
CALLS = {
    "submit": lambda value, data: (["mail", value], {"labels": value, "unique": value}),
    "run": lambda value, data: (["mail", data], {"labels": value}),
    "submit_many": lambda value, data: ([[{"name": "a", "input": value}, {"name": "a", "input": data}]], {}),
    "submit_workflow": lambda value, data: ([[{"name": "mail", "input": value}]], {"labels": value}),
    "upsert_schedule": lambda value, data: (["s"], {"task": {"name": "mail", "input": value}}),
    "signal": lambda value, data: (["a", "go", memoryview(data)], {"request_id": "r"}),
    "update_queue": lambda value, data: (["q"], {"limited_by": value}),
}
WITHOUT_OBJECTS = """
    cancel close count_tasks delete_schedule delete_tasks get_queue get_schedule get_task get_workflow
    list_schedules list_tasks list_workflow_tasks pause_group pause_queue pause_schedule rerun
    resume_group resume_queue resume_schedule retry run_schedule save_files stream update_tasks wait_for
"""

is_async = inspect.iscoroutinefunction if sys.version_info >= (3, 12) else asyncio.iscoroutinefunction


def list_methods(kind):
    return {name for name, _ in inspect.getmembers(kind, inspect.isfunction) if name[0] != "_"}


class ArgumentTests(unittest.TestCase):
    def setUp(self):
        self.bodies = []

        def exchange(_, url, call, copy):
            self.bodies.append(call.body)
            return 403, json.dumps({"code": "permissionDenied", "detail": "no"}).encode()

        for patch in mock.patch.object(Managers, "_exchange", exchange), mock.patch("uuid.uuid4", str):
            patch.start()
            self.addCleanup(patch.stop)
        self.client = AsyncQuorateClient("127.0.0.1:1", "")
        self.addCleanup(lambda: asyncio.run(self.client.close()))

    def send(self, name, *, changes):
        value, data = {"key": "before"}, bytearray(b"before")
        args, options = CALLS[name](value, data)
        call = getattr(self.client, name)(*args, **options)
        if changes:
            value["key"], data[:] = "after", b"after!"

        self.assertRaisesRegex(QuorateError, "no", asyncio.run, call)
        return self.bodies.pop()

    def test_each_method_is_listed_here(self):
        for client in AsyncQuorateClient, QuorateClient:
            self.assertEqual(list_methods(client), {*CALLS, *WITHOUT_OBJECTS.split()})

    def test_a_change_before_the_await_is_not_sent(self):
        for name in CALLS:
            with self.subTest(name):
                self.assertEqual(self.send(name, changes=True), self.send(name, changes=False))

    def test_run_goes_through_the_submit_of_a_subclass(self):
        class TenantClient(AsyncQuorateClient):
            async def submit(self, task, /, input=None, **options):
                return await super().submit(task, input, **options, labels={"tenant": "a"})

        async def run():
            async with TenantClient("127.0.0.1:1", "") as client:
                await client.run("mail")

        self.assertRaisesRegex(QuorateError, "no", asyncio.run, run())
        self.assertIn(b'"labels":{"tenant":"a"}', self.bodies.pop())

    def test_frameworks_still_see_coroutine_functions(self):
        for name in list_methods(AsyncQuorateClient) - {"stream"}:
            self.assertTrue(is_async(getattr(self.client, name)), name)

    def test_a_mock_with_a_spec_can_be_awaited(self):
        client = mock.Mock(spec=AsyncQuorateClient)
        for name in ["submit", "submit_many", "submit_workflow", "run"]:
            self.assertIsInstance(getattr(client, name), mock.AsyncMock, name)
        self.assertIsInstance(mock.Mock(spec=Context).aset_checkpoint, mock.AsyncMock)

    def test_a_bad_argument_raises_at_the_await(self):
        circular = []
        circular.append(circular)
        self.assertRaises(TypeError, asyncio.run, self.client.submit("mail", nothing=1))
        self.assertRaisesRegex(QuorateError, "circular", asyncio.run, self.client.signal("a", "b", circular))

    def test_a_checkpoint_is_taken_at_the_call(self):
        context = Context.__new__(Context)
        context._attempt = mock.Mock(call_in_thread=asyncio.to_thread)
        context._attempt.encode = lambda *_, **fields: json.dumps(fields["value"])
        context._attempt.call.return_value = {}

        value = {"page": 1}
        call = context.aset_checkpoint("cursor", value)
        value["page"] = 2
        asyncio.run(call)
        context._attempt.call.assert_called_once_with('{"page": 1}')

        # These take no value to send.
        others = {name for name in list_methods(Context) if name[0] == "a"} - {"aset_checkpoint"}
        self.assertEqual(others, {"aget_checkpoint", "aresults"})
