"""The items of a call of a batched handler. The whole call is one Attempt, which the items share."""

from __future__ import annotations

from typing import Any

from .._errors import StoppedError, final_error
from .attempt import Attempt
from .channel import pack, split_log
from .failures import describe_failure


class BatchItem:
    """Stands in for the Attempt in the Context of one item, and adds the item's index to each message."""

    def __init__(self, attempt: Attempt, index: int) -> None:
        self._attempt = attempt
        self._index = index
        self._noticed_stop: str | None = None
        """A handler that has seen the item's stop may have skipped the item, so its result does not count."""
        self.run = {**attempt.run, **attempt.items[index]}
        self.send, self.call = attempt.send, attempt.call
        self.pause, self.call_in_thread = attempt.pause, attempt.call_in_thread

    def notice_stop(self) -> str | None:
        reason_of_call = self._attempt.notice_stop()
        self._noticed_stop = self._attempt.stopped_items.get(self._index, reason_of_call)
        return self._noticed_stop

    def encode(self, type: str, subject: str, **fields: Any) -> bytes:
        return self._attempt.encode(type, subject, item=self._index, **fields)

    def log(self, stream: str, text: str) -> None:
        for part in split_log(text):
            self.send(self.encode("log", "the output", stream=stream, text=part))

    def encode_outcome(self, entry: Any) -> bytes:
        if self._noticed_stop is not None:
            return self._encode_failure(StoppedError(self._noticed_stop))
        if isinstance(entry, BaseException):
            return self._encode_failure(entry)

        try:
            return self.encode("result", "the handler's result", **pack(entry))
        except Exception as error:
            # A NaN in one row of an array fails only that row's task.
            return self._encode_failure(error)

    def _encode_failure(self, error: BaseException) -> bytes:
        return self.encode(subject="the handler's error", **describe_failure(error, qualifies=False))


def encode_outcomes(items: list[BatchItem], returned: Any) -> bytes:
    """Returns a line for each item, with the item's entry in what the handler has returned."""
    return b"".join(map(BatchItem.encode_outcome, items, _list_entries(returned, len(items))))


def _list_entries(returned: Any, count: int) -> list[Any]:
    if returned is None:
        return [None] * count

    # `tolist` turns an array of NumPy or PyTorch into its rows.
    entries = returned.tolist() if hasattr(returned, "tolist") else returned
    is_list = isinstance(entries, (list, tuple))
    if is_list and len(entries) == count:
        return list(entries)

    # The work has probably been done, so the items are not retried.
    found = f"a list of {len(entries)}" if is_list else f"a value of the type {type(returned).__name__}"
    error = final_error(
        "invalidBatchResult",
        f"the handler got a batch of {count}, but returned {found}: "
        "return None, or a list or array with a result or an exception for each input",
    )
    return [error] * count
