"""Packs files into the archive that a submit brings, by the rules of src/client/files/."""

from __future__ import annotations

import base64
import collections
import gzip
import io
import os
import re
import tarfile
import warnings
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from .._errors import QuorateError
from ._ignored import IgnoreRules

_MAX_ARCHIVE_BYTES = 8 << 20
_MAX_UNPACKED_BYTES = 1 << 30
_MAX_ENTRIES = 100_000
_OUTPUT_MARK = ".quorate-output"
_ENV_FILE = re.compile(r"(^|/)\.env\.[^/]*$|\.env$")


def pack_files(
    *paths: str | os.PathLike[str],
    cwd: str | os.PathLike[str] = ".",
    on_left_out: Callable[[Sequence[str]], object] | None = None,
) -> str:
    """Packs files and folders for the option `archive` of a task, array or workflow. This is a preview.

        client.submit({"run": ["python3", "simulate.py"], "archive": pack_files(".")})

    Each attempt gets its own copy as its working directory. The files keep their times, so repeating
    a submit after a file was touched, or from another clone, gives taskConflict.

    A path inside `cwd` keeps its place. A file outside, or the content of a folder outside, goes to
    the top. Unless you name them, these are left out: what git ignores, .git, .env files and the
    folders that --output-dir has written. If you name a folder that git ignores, git's rules do not
    apply inside it. `on_left_out` gets the paths. By default, .env files cause a warning.

    Raises OSError, and QuorateError: bodyTooLarge, invalidRequest.
    """
    # An unset variable must not stand for the whole folder.
    if not paths or "" in paths:
        raise TypeError('pack_files: expected paths, such as "."')

    top = Path(os.path.abspath(cwd))
    selection = _Selection(top, {Path(os.path.abspath(top / path)) for path in paths})
    if not selection.files:
        raise _cannot_send("the paths are empty, or have only files that are left out: name those")
    archive = _compress(selection.files)

    left_out = sorted(selection.left_out)
    if on_left_out is not None and left_out:
        on_left_out(left_out)
    elif env_files := [path for path in left_out if _ENV_FILE.search(path)]:
        warnings.warn(f"pack_files has left out {', '.join(env_files)}: name a path to send it", stacklevel=2)
    return base64.b64encode(archive).decode()


class _Selection:
    def __init__(self, cwd: Path, named: set[Path]) -> None:
        self.files: dict[str, Path] = {}
        """The source of each path in the archive."""
        self.left_out: list[str] = []
        self._named = named

        for source in sorted(named):
            real = source.resolve(strict=True)
            is_inside = source.is_relative_to(cwd)
            place_of_outsider = Path() if real.is_dir() else Path(source.name)
            place = source.relative_to(cwd) if is_inside else place_of_outsider
            if place != Path():
                self._add(place, real)
            if real.is_dir():
                rules = IgnoreRules.load_for_named(source, cwd if is_inside else source)
                self._add_content(place, source, rules)

    def _add(self, place: Path, source: Path) -> None:
        other = self.files.setdefault(place.as_posix(), source)
        if other != source:
            raise _cannot_send(f"both {other} and {source} would become {place}")
        if len(self.files) > _MAX_ENTRIES:
            raise _too_large(self.files, f"are more than {_MAX_ENTRIES:,}")

    def _add_content(self, place: Path, directory: Path, rules: IgnoreRules | None) -> None:
        for source in directory.iterdir():
            if source in self._named:
                continue

            is_directory = source.is_dir() and not source.is_symlink()
            is_special = not (is_directory or source.is_file() or source.is_symlink())
            is_private = source.name == ".git" or _ENV_FILE.search(source.name)
            is_ignored = rules is not None and rules.is_ignored(source, is_directory)
            # The mark comes last, because we may have no right to look into an ignored folder.
            if is_special or is_private or is_ignored or (is_directory and (source / _OUTPUT_MARK).exists()):
                self.left_out.append((place / source.name).as_posix())
                continue

            self._add(place / source.name, source)
            if is_directory:
                self._add_content(place / source.name, source, rules and rules.enter(source))


def _compress(files: dict[str, Path]) -> bytes:
    if sum(source.lstat().st_size for source in files.values()) > _MAX_UNPACKED_BYTES:
        raise _too_large(files, "have more than 1 GiB")

    class BoundedBuffer(io.BytesIO):
        def write(self, data: Any) -> int:
            if self.tell() + len(data) > _MAX_ARCHIVE_BYTES:
                raise _too_large(files, "have more than 8 MiB when packed")
            return super().write(data)

    packed = BoundedBuffer()
    compressor = gzip.GzipFile(fileobj=packed, mode="wb", compresslevel=6, mtime=0)
    with compressor, tarfile.open(fileobj=compressor, mode="w", encoding="utf-8") as tar:
        for path in sorted(files):
            _add_entry(tar, path, files[path])
    return packed.getvalue()


def _add_entry(tar: tarfile.TarFile, path: str, source: Path) -> None:
    """The entry has no owner."""
    entry = tarfile.TarInfo(path)
    stats = source.lstat()
    entry.mode = 0o755 if stats.st_mode & 0o100 else 0o644
    entry.mtime = round(stats.st_mtime, 3)

    if source.is_symlink():
        entry.type, entry.linkname = tarfile.SYMTYPE, os.readlink(source)
        if not _stays_inside(entry.linkname, path.count("/")):
            advice = "Name it too, or let git ignore it"
            raise _cannot_send(f"{path} is a link to {entry.linkname}, which may leave the folder. {advice}")
        tar.addfile(entry)
    elif source.is_dir():
        entry.type = tarfile.DIRTYPE
        tar.addfile(entry)
    elif source.is_file():
        entry.size = stats.st_size
        with source.open("rb") as content:
            tar.addfile(entry, content)
    else:
        raise _cannot_send(f"{path} is neither a file, a folder nor a link")


def _stays_inside(target: str, parents: int) -> bool:
    names = [name for name in target.split("/") if name not in ("", ".")]
    upward = names.count("..")
    return not os.path.isabs(target) and upward <= parents and ".." not in names[upward:]


def _cannot_send(reason: str) -> QuorateError:
    return QuorateError(f"cannot send: {reason}", code="invalidRequest")


def _too_large(files: dict[str, Path], problem: str) -> QuorateError:
    sizes: collections.Counter[str] = collections.Counter()
    for path, source in files.items():
        sizes[re.sub("/.*", "/", path)] += 0 if source.is_dir() else source.lstat().st_size

    largest = ", ".join(f"{name} ({size / 2**20:.1f} MiB)" for name, size in sizes.most_common(5) if size)
    advice = "Send fewer paths or let git ignore some, and keep large data in a volume or a store"
    return QuorateError(
        f"the files to send {problem}. The largest are {largest}. {advice}", code="bodyTooLarge"
    )
