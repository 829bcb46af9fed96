"""What a handler's process sends to its worker."""

import unittest
import uuid

from quorate import NonRetryableError
from quorate._process.channel import encode_line


class Keys(unittest.TestCase):
    def test_keys_that_become_the_same_string_are_refused(self):
        id = uuid.uuid4()
        for key, text in (
            (1, "1"),
            (0.5, "0.5"),
            (True, "true"),
            (False, "false"),
            (None, "null"),
            (id, str(id)),
        ):
            with self.assertRaisesRegex(NonRetryableError, f"both become '{text}'"):
                encode_line({"value": [{key: "a", text: "b"}]}, "the result")

    def test_other_keys_become_strings(self):
        line = encode_line({"value": [{1: "a", "2": "b"}, {1: "c"}]}, "the result")
        self.assertEqual(line, b'{"value":[{"1":"a","2":"b"},{"1":"c"}]}\n')
