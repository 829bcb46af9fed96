"""Saves the files that a task has collected. src/client/tasks/files.ts has the same rules."""

from __future__ import annotations

import base64
import errno
import hashlib
import os
import shutil
import tarfile
import tempfile
import time
import uuid
from pathlib import Path
from typing import IO, Any

from .._errors import QuorateError
from ._managers import Managers

_MAX_TRIES = 3
"""A busy worker can miss one request, which must not end a long download."""
_RETRY_SECONDS = 0.5


def save_files(
    managers: Managers, id: str, directory: str | os.PathLike[str], allow_failed: bool
) -> list[str]:
    target = Path(directory).resolve()
    # A folder that exists must stay: it may be a mount point, private, or our current one.
    exists = target.exists()
    if exists and (not target.is_dir() or any(target.iterdir())):
        raise _not_empty(target)

    suffix = f".partial-{uuid.uuid4()}"
    partial = target / suffix if exists else target.with_name(target.name + suffix)
    partial.mkdir(parents=True)
    try:
        # The system's temporary folder may be in memory, and too small for the archive.
        with tempfile.TemporaryFile(dir=partial.parent) as archive:
            _download(managers, id, archive, allow_failed)
            archive.seek(0)
            paths = _unpack(id, archive, partial)
        if exists:
            _move_content(partial, target)
        else:
            _place(partial, target)
        return paths
    finally:
        shutil.rmtree(partial, ignore_errors=True)


def _download(managers: Managers, id: str, archive: IO[bytes], allow_failed: bool) -> None:
    query = {"allowFailed": "true"} if allow_failed else {}
    checksum = hashlib.sha256()
    page: dict[str, Any] = {"next": 0}
    while page["next"] is not None:
        page = _fetch_page(managers, id, {**query, "from": page["next"]})
        data = base64.b64decode(page["data"])
        checksum.update(data)
        archive.write(data)

    if checksum.hexdigest() != page["sha256"]:
        raise _damaged(id)


def _fetch_page(
    managers: Managers, id: str, query: dict[str, Any], tries: int = _MAX_TRIES
) -> dict[str, Any]:
    try:
        page: dict[str, Any] = managers.call("getFiles", id, query=query)
        return page
    except QuorateError as error:
        if error.code != "filesUnavailable" or tries == 1:
            raise
    time.sleep(_RETRY_SECONDS)
    return _fetch_page(managers, id, query, tries - 1)


def _unpack(id: str, archive: IO[bytes], directory: Path) -> list[str]:
    """Writes only regular files, and only inside `directory`, whatever the node has sent."""
    paths = []
    with tarfile.open(fileobj=archive, mode="r:") as entries:
        for entry in entries:
            path = (directory / entry.name).resolve()
            content = entries.extractfile(entry) if entry.isfile() else None
            if content is None or directory not in path.parents:
                raise _damaged(id)

            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch(0o755 if entry.mode & 0o100 else 0o644, exist_ok=False)
            with path.open("wb") as file:
                shutil.copyfileobj(content, file)
            paths.append(entry.name)
    return paths


def _place(partial: Path, target: Path) -> None:
    try:
        partial.rename(target)
    except OSError as error:
        if error.errno not in (errno.ENOTEMPTY, errno.EEXIST, errno.ENOTDIR):
            raise
        raise _not_empty(target) from None


def _move_content(partial: Path, target: Path) -> None:
    if list(target.iterdir()) != [partial]:
        raise _not_empty(target)
    for path in list(partial.iterdir()):
        path.rename(target / path.name)


def _not_empty(target: Path) -> QuorateError:
    return QuorateError(f"{target} is not empty: name a new folder", code="invalidRequest")


def _damaged(id: str) -> QuorateError:
    return QuorateError(f"the files of task {id} are damaged on their node: run it again", code="filesGone")
