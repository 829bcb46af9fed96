"""Finds out which files git ignores, with or without git, as src/client/files/ignored.ts does."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path
from typing import NamedTuple

from .._errors import QuorateError

# The parts of a pattern: ** as a whole name, an escape, a class such as [a-z], or a character.
_TOKEN = re.compile(r"(?<![^/])\*\*(?:/|$)|\\.|\[[!^]?\]?[^\]]*\]|.")
_WILDCARDS = {"**/": "(?:.*/)?", "**": ".*", "*": "[^/]*", "?": "[^/]"}
# With these, git would take the folder for the top of the repository, and miss the rules above it.
_HOOK_VARIABLES = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")


class _Pattern(NamedTuple):
    directory: Path
    regex: re.Pattern[str]
    is_negated: bool
    needs_directory: bool


class IgnoreRules(NamedTuple):
    listed: set[Path] | None
    """The paths that git has listed, or None if the patterns decide."""
    patterns: list[_Pattern]

    @staticmethod
    def load(directory: Path, top: Path) -> IgnoreRules:
        """Returns the rules inside `directory`. Outside a repository, no rule above `top` applies."""
        listed = _ask_git(directory)
        return IgnoreRules.read_files(directory, top) if listed is None else IgnoreRules(listed, [])

    @staticmethod
    def load_for_named(directory: Path, top: Path) -> IgnoreRules | None:
        """Returns None if `directory`, or a folder between `top` and it, is ignored."""
        chain = [directory, *directory.parents]
        for path in chain[: chain.index(top)]:
            # Git does not list an ignored folder that has a tracked file, such as .gitkeep.
            sources = (IgnoreRules.load(path.parent, top), IgnoreRules.read_files(path.parent, top))
            if any(rules.is_ignored(path, True) for rules in sources):
                return None
        return IgnoreRules.load(directory, top)

    @staticmethod
    def read_files(directory: Path, top: Path) -> IgnoreRules:
        chain = [directory, *directory.parents]
        first = next(filter(_is_repository, chain), top)
        folders = reversed(chain[: chain.index(first) + 1])
        return IgnoreRules(None, [pattern for folder in folders for pattern in _read_patterns(folder)])

    def enter(self, directory: Path) -> IgnoreRules:
        if _is_repository(directory):
            return IgnoreRules.load(directory, directory)
        return IgnoreRules(None, self.patterns + _read_patterns(directory)) if self.listed is None else self

    def is_ignored(self, path: Path, is_directory: bool) -> bool:
        for directory, regex, is_negated, needs_directory in reversed(self.patterns):
            if (is_directory or not needs_directory) and regex.fullmatch(
                path.relative_to(directory).as_posix()
            ):
                return not is_negated
        return path in (self.listed or ())


def _is_repository(directory: Path) -> bool:
    return (directory / ".git").exists()


def _ask_git(directory: Path) -> set[Path] | None:
    command = ["git", "ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory"]
    env = {name: value for name, value in os.environ.items() if name not in _HOOK_VARIABLES}
    try:
        output = subprocess.run(command, cwd=directory, env=env, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        # Git refuses the repository of another user, whose rules .gitignore alone does not tell.
        reason = os.fsdecode(getattr(error, "stderr", b"")).strip()
        if "safe.directory" in reason:
            raise QuorateError(f"cannot send: git says: {reason}", code="invalidRequest") from None
        return None

    paths = [os.fsdecode(path) for path in output.split(b"\0") if path]
    # ./ stands for the folder itself, and then git says nothing about what is inside.
    return None if "./" in paths else {directory / path for path in paths}


def _read_patterns(directory: Path) -> list[_Pattern]:
    file = directory / ".gitignore"
    text = file.read_text("utf-8-sig", "replace") if file.exists() else ""
    lines = [re.sub(r"(?<!\\) +$", "", line) for line in text.split("\n")]
    return [
        _Pattern(
            directory, _to_regex(line.removeprefix("!").removesuffix("/")), line[0] == "!", line[-1] == "/"
        )
        for line in lines
        if line and line[0] != "#"
    ]


def _to_regex(pattern: str) -> re.Pattern[str]:
    def convert(token: str) -> str:
        if len(token) > 1 and token[0] == "[":
            return re.sub(r"^\[!", "[^", token)
        return _WILDCARDS.get(token) or re.escape(token[-1])

    # A pattern without a slash matches at any depth.
    prefix = "" if "/" in pattern else _WILDCARDS["**/"]
    try:
        return re.compile(prefix + "".join(map(convert, _TOKEN.findall(pattern.removeprefix("/")))), re.S)
    except re.error:
        # For git too, a pattern such as [z-a] matches nothing.
        return re.compile("(?!)")
