"""The client against scripted servers, for responses that a real cluster gives only by chance."""

import json
import pickle
import socket
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

from quorate.client import (
    ChunkEvent,
    QuorateClient,
    QuorateError,
    ResetEvent,
    Submitted,
    TasksRejectedError,
)
from quorate.client._options import expand_task, to_seconds

ACCEPTED = 200, {"id": "t", "existing": False}
BUSY = 429, {"code": "overloaded", "detail": "this one waited for 501 ms"}
LOST = None
HUNG = "no response until the client closes the connection"
FINISHED = {"id": "t", "state": "succeeded", "result": {"value": 7}}


def problem(status, code, **more):
    return status, {"code": code, "detail": code, **more}


def batch_response(*codes):
    """A response to `submit_many`, with an error code or None for each task."""
    errors = [code and {"code": code, "detail": code} for code in codes]
    return 200, {"results": [{"id": "t", "existing": False, "error": error} for error in errors]}


def stream_page(cursor, *items, **fields):
    """Each item is a step and its chunks. A step without chunks is reset."""
    items = [
        {"type": "chunks" if values else "reset", "step": step, "values": values} for step, *values in items
    ]
    return {"cursor": cursor, "items": items, "isRestarted": False, "hasMore": False, **fields}


def poll_response(**result):
    return 200, {"set": "s", "results": [result]}


class ClientTests(unittest.TestCase):
    def serve(self, *responses, window_ms=60_000):
        """Returns an address, and the bodies that it has received. The last response is repeated."""
        bodies = []
        timeouts = self.announced_timeouts = []
        stamps = self.stamps = []

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                response = 200, {"retryWindowMs": window_ms, "term": 7}
                if self.path != "/v1/leader":
                    bodies.append(
                        json.loads(self.rfile.read(int(self.headers["content-length"] or 0)) or "0")
                    )
                    timeouts.append(int(self.headers["x-quorate-timeout-ms"]))
                    stamps.append((self.headers["x-quorate-term"], self.headers["x-quorate-call"]))
                    response = responses[min(len(bodies), len(responses)) - 1]
                if response is HUNG:
                    self.rfile.read()
                elif response is not LOST:
                    self.send_response_only(response[0])
                    if response is BUSY:
                        self.send_header("x-quorate-busy", "1")
                    self.end_headers()
                    self.wfile.write(json.dumps(response[1]).encode())

            do_POST = do_GET

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return f"127.0.0.1:{server.server_port}", bodies

    def refusal(self, address, input=None, **options):
        with self.assertRaises(QuorateError) as caught:
            QuorateClient(address, "", **options).submit("a", input)
        return pickle.loads(pickle.dumps(caught.exception))

    def test_a_submit_is_repeated_under_one_id_behind_a_proxy(self):
        address, bodies = self.serve(LOST, (502, "html"), problem(429, "overloaded"), (404, ""), ACCEPTED)
        QuorateClient(address, "").submit("a")
        self.assertEqual(bodies, [bodies[0]] * 5)
        self.assertIn("id", bodies[0])

    def test_a_list_of_managers_may_have_commas_as_on_the_command_line(self):
        address, bodies = self.serve(ACCEPTED, ACCEPTED)
        for managers in (f" {address}, ", [f"{address},{address}"]):
            QuorateClient(managers, "").submit("a")
        self.assertEqual(len(bodies), 2)

    def test_one_timeout_replaces_all_connections_that_a_proxy_has_forgotten(self):
        all_are_open = threading.Barrier(3)
        unanswered = []

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            is_forgotten = False

            def do_GET(self):
                if self.is_forgotten:
                    unanswered.append(self.path)
                    self.rfile.read()
                    return
                self.is_forgotten = True
                if not unanswered:
                    all_are_open.wait()
                self.send_response_only(200)
                body = json.dumps(FINISHED).encode()
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)

        with QuorateClient(f"127.0.0.1:{server.server_port}", "") as client:
            with ThreadPoolExecutor(3) as threads:
                list(threads.map(client.get_task, "abc"))
            client.get_task("d")
        self.assertEqual(unanswered, ["/v1/tasks/d"])

    def test_a_hanging_lookup_neither_outlasts_the_timeout_nor_blocks_another_manager(self):
        released = threading.Event()
        self.addCleanup(released.set)
        hanging = []
        getaddrinfo = socket.getaddrinfo

        def look_up(host, *args, **options):
            if host == "dead.test":
                hanging.append(host)
                released.wait()
                raise socket.gaierror(socket.EAI_AGAIN, "no answer")
            return getaddrinfo(host, *args, **options)

        address, bodies = self.serve(ACCEPTED)
        with mock.patch("socket.getaddrinfo", look_up):
            error = self.refusal("dead.test:7101", request_timeout=2)
            self.assertIn("the lookup of dead.test is still waiting", str(error))
            self.assertEqual(len(hanging), 1)
            QuorateClient(["dead.test:7101", address], "").submit("a")
        self.assertEqual(len(bodies), 1)

    def test_a_try_waits_longer_only_while_the_cluster_is_overloaded(self):
        for busy_seconds, expected in (600, [2000, 2000, 5000, 5000]), (0, [2000] * 4):
            with mock.patch("quorate.client._managers._BUSY_SECONDS", busy_seconds):
                client = QuorateClient(self.serve(ACCEPTED, BUSY, ACCEPTED)[0], "", request_timeout=600)
                for _ in range(3):
                    client.submit("a")
            self.assertEqual(self.announced_timeouts, expected)

    def test_a_write_names_its_try_and_follows_the_term_even_downwards(self):
        address, _ = self.serve(problem(409, "wrongTerm", term=2), (200, {}))
        client = QuorateClient(address, "")
        with mock.patch("quorate.client._managers._draw_backoff", side_effect=AssertionError("a pause")):
            client.pause_schedule("a")
            client.resume_schedule("a")

        pause, _, resume = (call.split(".")[0] for _, call in self.stamps)
        self.assertNotEqual(pause, resume)
        self.assertEqual(self.stamps, [("7", f"{pause}.1"), ("2", f"{pause}.2"), ("2", f"{resume}.1")])

    def test_a_wrong_term_does_not_hide_a_lost_response(self):
        address, _ = self.serve(LOST, problem(409, "wrongTerm", term=8), problem(401, "tokenInvalid"))
        self.assertEqual(self.refusal(address).code, "outcomeUnknown")
        self.assertEqual([term for term, _ in self.stamps], [None, "7", "8"])

    def test_later_calls_stay_with_the_next_manager(self):
        (first, lost), (second, accepted) = self.serve(LOST), self.serve(ACCEPTED)
        client = QuorateClient([first, second], "")
        for _ in range(3):
            client.submit("a")
        self.assertEqual([len(lost), len(accepted)], [1, 3])

    def test_a_finished_task_is_no_error_only_after_a_lost_response(self):
        finished = problem(409, "taskFinished")
        self.assertTrue(QuorateClient(self.serve(LOST, finished)[0], "").submit("a").existing)
        self.assertEqual(self.refusal(self.serve(problem(503, "noLeader"), finished)[0]).code, "taskFinished")

    def test_a_refusal_does_not_hide_a_lost_response(self):
        for response, code in [
            (problem(401, "tokenInvalid"), "tokenInvalid"),
            (problem(507, "storageNearlyFull"), "storageNearlyFull"),
            ((403, "the page of a proxy"), "internal"),
            *((problem(409, code), code) for code in ("queueFull", "stateFull", "uniqueConflict")),
        ]:
            address, bodies = self.serve(LOST, response)
            error = self.refusal(address)
            self.assertEqual([error.code, error.task_id], ["outcomeUnknown", bodies[0]["id"]])
            self.assertEqual(self.refusal(self.serve(problem(503, "noLeader"), response)[0]).code, code)

    def test_the_refused_run_of_a_schedule_does_not_hide_a_lost_response(self):
        for first, code in (LOST, "outcomeUnknown"), (problem(503, "noLeader"), "queueFull"):
            address, _ = self.serve(first, problem(429, "queueFull"))
            with self.assertRaises(QuorateError) as caught:
                QuorateClient(address, "").run_schedule("a")
            self.assertEqual(caught.exception.code, code)

    def test_a_wrong_address_does_not_hide_a_lost_response(self):
        web_site, manager = self.serve((404, ""))[0], self.serve(LOST)[0]
        self.assertEqual(self.refusal([web_site, manager]).code, "outcomeUnknown")

    def test_a_conclusive_refusal_keeps_its_code_after_a_lost_response(self):
        for code in "invalidRequest", "taskConflict":
            self.assertEqual(self.refusal(self.serve(LOST, problem(400, code))[0]).code, code)

    def test_no_submit_is_repeated_after_the_retry_window(self):
        address, bodies = self.serve(LOST, ACCEPTED, window_ms=0)
        error = self.refusal(address)
        self.assertEqual([error.code, error.task_id], ["outcomeUnknown", *(each["id"] for each in bodies)])

    def test_errors(self):
        error = self.refusal(self.serve(problem(429, "queueFull", retryAfterMs=1500, path=["queue"]))[0])
        self.assertEqual([error.code, error.retry_after, error.path], ["queueFull", 1.5, ["queue"]])
        self.assertEqual(self.refusal(self.serve((413, ""))[0]).code, "bodyTooLarge")
        self.assertEqual(self.refusal(self.serve((404, ""))[0]).code, "routeNotFound")
        self.assertEqual(self.refusal(self.serve(LOST)[0], request_timeout=0.3).code, "outcomeUnknown")
        self.assertEqual(self.refusal("127.0.0.1:1", request_timeout=0.01).code, "noLeader")
        self.assertIn("input.a[1] is NaN", str(self.refusal("127.0.0.1:1", {"a": [1, float("nan")]})))

    def test_a_wait_falls_back_to_its_own_poll(self):
        refused = 200, {"set": "s", "results": [{"key": 0, "error": {"code": "overloaded"}}]}
        address, _ = self.serve(refused, (200, {"id": "t", "state": "running"}), (200, FINISHED))
        self.assertEqual(QuorateClient(address, "").wait_for("t", 60).value, 7)

    @mock.patch("quorate.client._waits._POLL_SECONDS", 0.01)
    @mock.patch("quorate.client._waits._MAX_READ_SECONDS", 0.01)
    def test_a_run_outlasts_an_outage(self):
        outage = [problem(503, "noLeader")] * 8
        for first, last in [
            ([], (200, {"set": "s", "results": [{"key": 0, "task": FINISHED}]})),
            ([poll_response(key=0, error={"code": "overloaded"})], (200, FINISHED)),
            ([], problem(401, "tokenInvalid")),
        ]:
            client = QuorateClient(self.serve(ACCEPTED, *first, *outage, last)[0], "")
            client.submit("a")
            client._session.managers._timeout = 0.1
            try:
                self.assertEqual(client.wait_for("t", 60).value, 7)
            except QuorateError as error:
                self.assertEqual([last[0], error.code, error.task_id], [401, "tokenInvalid", "t"])

    @mock.patch("quorate.client._waits._POLL_SECONDS", 0.01)
    def test_a_wait_fails_if_the_cluster_was_never_reached(self):
        with self.assertRaises(QuorateError) as caught:
            QuorateClient("127.0.0.1:1", "", request_timeout=0.01).wait_for("t", 60)
        self.assertEqual([caught.exception.code, caught.exception.task_id], ["noLeader", "t"])

    @mock.patch("quorate.client._managers._FIRST_TRY_SECONDS", 600)
    def test_a_silent_request_of_the_waits_is_copied(self):
        created, finished = (
            (200, {"set": "s", "results": each}) for each in ([], [{"key": 0, "task": FINISHED}])
        )
        address, _ = self.serve(HUNG, created, HUNG, finished)
        self.assertEqual(QuorateClient(address, "", request_timeout=600).wait_for("t", 60).value, 7)

    def submit_many(self, address, count):
        """Submits tasks with the ids "0", "1" and so on, and returns each one's `existing` or error code."""
        try:
            results = QuorateClient(address, "").submit_many(
                {"name": "a", "id": str(n)} for n in range(count)
            )
        except TasksRejectedError as error:
            results = pickle.loads(pickle.dumps(error)).results
        return [result.existing if isinstance(result, Submitted) else result.code for result in results]

    def test_submit_many_repeats_only_the_tasks_with_a_retryable_error(self):
        address, bodies = self.serve(
            batch_response(None, "overloaded", "queueFull", "noLeader"), batch_response(None, "taskFinished")
        )
        self.assertEqual(self.submit_many(address, 4), [False, False, "queueFull", "taskFinished"])
        self.assertEqual([task["id"] for task in bodies[1]], ["1", "3"])

    def test_submit_many_does_not_hide_an_unknown_outcome(self):
        for first in LOST, batch_response("outcomeUnknown", "outcomeUnknown", "overloaded"):
            address, _ = self.serve(first, batch_response("taskFinished", "queueFull", "taskConflict"))
            self.assertEqual(self.submit_many(address, 3), [True, "outcomeUnknown", "taskConflict"])

    def test_submit_many_tells_stored_unknown_and_unsent_tasks_apart(self):
        address, bodies = self.serve(batch_response(*[None] * 1000), LOST, window_ms=0)
        expected = [False] * 1000 + ["outcomeUnknown"] * 1000 + ["noLeader"]
        self.assertEqual(self.submit_many(address, 2001), expected)
        self.assertEqual(len(bodies), 2)

    def test_submit_many_halves_a_request_that_is_too_large_for_a_proxy(self):
        address, _ = self.serve((413, ""), (413, ""), batch_response(None, None))
        self.assertEqual(self.submit_many(address, 3), ["bodyTooLarge", False, False])

    def test_a_retry_may_have_succeeded_after_a_lost_response(self):
        address, _ = self.serve(LOST, problem(409, "taskFinished"), (200, FINISHED))
        self.assertEqual(QuorateClient(address, "").retry("t").value, 7)

    def test_a_task_that_finishes_between_two_pages_is_listed_once(self):
        pages = [([{"id": "t", "state": "running"}], "a"), ([], "b"), ([FINISHED], None)]
        address, _ = self.serve(*((200, {"tasks": tasks, "cursor": cursor}) for tasks, cursor in pages))
        self.assertEqual([task.state for task in QuorateClient(address, "").list_tasks()], ["succeeded"])

    def test_a_stream_resets_only_the_steps_that_its_reader_has_seen(self):
        address, _ = self.serve(
            (200, stream_page("1", ["unseen"], ["a", 1], ["a"], ["b", 2], hasMore=True)),
            (200, stream_page("2", ["a", 3], isRestarted=True)),
        )
        self.assertEqual(
            list(QuorateClient(address, "").stream("t", follow=False)),
            [ChunkEvent("a", 1), ResetEvent("a"), ChunkEvent("b", 2), ResetEvent("b"), ChunkEvent("a", 3)],
        )

    def test_a_stream_keeps_its_cursor_when_a_new_leader_refuses_its_wait(self):
        address, bodies = self.serve(
            (200, stream_page("1", ["a", 1])),
            problem(404, "waitSetNotFound"),
            poll_response(key=1, error={"code": "overloaded"}),
            (200, stream_page("1")),
            (200, stream_page("2", ["a", 2], task=FINISHED)),
        )
        # With two addresses, the client sends no copies of a slow poll.
        *chunks, end = QuorateClient([address, address], "").stream("t")
        self.assertEqual([[chunk.value for chunk in chunks], end.task.value], [[1, 2], 7])
        self.assertEqual(bodies[2]["add"], [{"key": 1, "taskId": "t", "streamCursor": "1"}])

    def test_closing_the_client_ends_a_stream_between_two_pages(self):
        with QuorateClient(self.serve((200, stream_page("1", ["a", 1], hasMore=True)))[0], "") as client:
            events = client.stream("t")
            next(events)
        self.assertRaisesRegex(QuorateError, "was closed", next, events)

    def test_options_are_converted_and_data_is_not(self):
        request = expand_task(
            {
                "name": "a",
                "input": {"max_delay": 1},
                "backoff": {"max_delay": timedelta(minutes=1), "delay": 1.5},
                "run_at": datetime.fromtimestamp(2, timezone.utc),
                "volumes": [{"name": "v", "read_only": True}],
                "labels": {"user_id": "1"},
                "timeout": None,
            }
        )
        expected = {
            "run": {"type": "handler", "name": "a", "input": {"max_delay": 1}},
            "backoff": {"maxDelay": 60_000, "delay": 1500},
            "runAt": 2000,
            "volumes": [{"name": "v", "readOnly": True}],
            "labels": {"user_id": "1"},
        }
        self.assertEqual(request, expected)
        self.assertRaisesRegex(TypeError, "no option 'countdown'", expand_task, {"name": "a", "countdown": 1})
        self.assertRaisesRegex(
            QuorateError, "time zone", expand_task, {"name": "a", "run_at": datetime.now()}
        )

    def test_a_program_is_a_list_of_words(self):
        self.assertEqual(
            expand_task({"run": ["echo", "hi"]}), {"run": {"type": "exec", "argv": ["echo", "hi"]}}
        )
        container = {"run": {"type": "container", "image": "alpine", "stopSignal": "SIGINT"}}
        self.assertEqual(expand_task(container), container)

    def test_a_task_of_the_wrong_shape_is_refused_before_anything_is_sent(self):
        client = QuorateClient("127.0.0.1:1", "", request_timeout="10ms")
        calls = [
            client.submit,
            lambda task: client.submit_many([{"name": "good"}, task]),
            lambda task: client.submit_workflow([task]),
            lambda task: client.upsert_schedule("s", every="1h", task=task),
            lambda task: client.upsert_schedule("s", every="1h", workflow={"tasks": [task]}),
        ]
        for task, message in [
            ({"name": "a", "run": ["true"]}, "either"),
            ({"input": 1}, "either"),
            ({"run": ["true"], "input": 1}, "belongs beside"),
            ({"run": []}, "a list of words"),
            ({"run": "echo hi"}, "a list of words"),
            ({"name": "a", "inptu": 1}, "no option 'inptu'"),
            (["echo", "hi"], "expected a task"),
        ]:
            for call in calls:
                self.assertRaisesRegex(TypeError, message, call, task)
        self.assertRaisesRegex(TypeError, "belong in the task", client.submit, {"name": "a"}, delay=1)

    def test_the_limits_of_the_client_are_durations_too(self):
        durations = ["1h30m", "1.5s", "250ms", "0", timedelta(minutes=2), 3]
        self.assertEqual([to_seconds(each, "timeout") for each in durations], [5400, 1.5, 0.25, 0, 120, 3])
        client = QuorateClient("127.0.0.1:1", "", request_timeout="10ms")
        self.assertRaisesRegex(QuorateError, "wait_timeout: expected", client.run, "a", wait_timeout="soon")
