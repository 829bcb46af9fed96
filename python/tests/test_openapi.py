"""The client's routes, options and errors are those of docs/openapi.json."""

import json
import re
import unittest
from pathlib import Path
from typing import Literal, get_args, get_origin

from quorate import client
from quorate.client import _managers, _options, _tasks

ROOT = Path(__file__).parents[2]
API = json.loads((ROOT / "docs/openapi.json").read_text())
SCHEMAS = API["components"]["schemas"]


def alternatives(schema):
    """The schema, and all that it refers to or is a list of."""
    yield schema
    parts = [*schema.get("anyOf", []), *filter(None, [schema.get("items")])]
    for each in [SCHEMAS[schema["$ref"].split("/")[-1]]] if "$ref" in schema else parts:
        yield from alternatives(each)


class OpenApiTests(unittest.TestCase):
    def compare(self, kind, schema, positional=()):
        forms = list(alternatives(schema))
        types = {each.get("type") for each in forms}
        self.assertEqual(kind in (_options.Duration, _options.Instant), types == {None, "number", "string"})
        if kind in (_options.Duration, _options.Instant):
            self.assertEqual(kind == _options.Instant, "1970" in schema["description"])
        if simple := {str: "string", int: "integer", float: "number", bool: "boolean"}.get(kind):
            self.assertIn(simple, types)
        self.assertCountEqual(
            get_args(kind) if get_origin(kind) is Literal else [],
            [value for each in forms for value in each.get("enum", [])],
        )
        theirs = next((each["properties"] for each in forms if "properties" in each), {})
        ours = {_options.to_api_name(name): each for name, each in (_options.find_fields(kind) or {}).items()}
        self.assertCountEqual([*ours, *positional], theirs)
        # Payloads are passed on as they are.
        # A schedule's task and workflow have short forms, and their options are compared by themselves.
        for name in ours.keys() - {"payloads", "task", "workflow"}:
            with self.subTest(name):
                self.compare(ours[name], theirs[name])

    def test_options(self):
        # This client never cancels a task when its caller gives up, so it has no use for callerId.
        self.compare(client.TaskOptions, SCHEMAS["TaskRequest"], ["run", "callerId"])
        self.compare(client.WorkflowOptions, SCHEMAS["WorkflowRequest"], ["tasks", "callerId"])
        self.compare(client.ScheduleOptions, SCHEMAS["ScheduleBody"], ["id"])
        self.compare(_tasks.TaskState, SCHEMAS["TaskState"])

    def test_filters(self):
        ours = map(_options.to_api_name, client.TaskFilter.__annotations__)
        theirs = [parameter["name"] for parameter in API["paths"]["/v1/tasks"]["get"]["parameters"]]
        self.assertCountEqual([*ours, "limit", "cursor"], theirs)

    def test_routes(self):
        for name, (method, path) in _managers.ROUTES.items():
            self.assertEqual(API["paths"][path][method.lower()]["operationId"], name)

    def test_error_codes(self):
        source = "".join(each.read_text() for each in ROOT.glob("python/quorate/[cd]*/*.py"))
        used = {*_managers.RETRYABLE_CODES, *_managers.DONE_BY_EARLIER_TRY.values()}
        used |= _managers.CONCLUSIVE_CODES
        used.update(re.findall(r'(?:code|refusal)"?]? ?[=!]?= ?"(\w+)"', source))
        for names in re.findall(r"QuorateError: ((?:\w+, )*\w+)\.", source):
            used.update(names.split(", "))
        # The OpenAPI document lists no codes. This page is generated from the same table as the API.
        known = set(re.findall(r"^(?:\| |#+ )`?(\w+)", (ROOT / "docs/reference/errors.md").read_text(), re.M))
        self.assertGreater(len(used), 20)
        self.assertEqual(used - known - {"invalidPayload"}, set())

    def test_conclusive_codes_are_those_of_the_typescript_client(self):
        source = (ROOT / "src/protocol/repeats.ts").read_text()
        [declaration] = re.findall(r"const CONCLUSIVE_CODES\b.*?\]\);", source, re.S)
        typescript_codes = set(re.findall(r"'(\w+)'", declaration))

        # This client takes taskFinished as a success, before it looks at its conclusive codes.
        python_codes = {*_managers.CONCLUSIVE_CODES, _managers.DONE_BY_EARLIER_TRY["submitTask"]}
        self.assertEqual(python_codes, typescript_codes)

    def test_problem_fields(self):
        self.assertLessEqual(
            {"code", "detail", "path", "retryAfterMs"}, set(SCHEMAS["Problem"]["properties"])
        )

    def test_async_client_has_all_methods(self):
        plain, awaited = (
            [name for name in dir(each) if name[0] != "_"]
            for each in (client.QuorateClient, client.AsyncQuorateClient)
        )
        self.assertEqual(plain, awaited)
