"""The program that a worker starts. It chooses the package `quorate`, which does the rest.

The worker writes this file and its own copy of the package into a temporary folder. An installed
package wins, so that handlers run the code that the application was tested with. A process that
`multiprocessing` spawns runs this file again, under another name, and makes the same choice.

That folder comes first in `sys.path`. The hyphen keeps this file from hiding a module of the application.
"""

import importlib.machinery
import importlib.util
import os
import re
import sys

OLDEST_VERSION = (0, 15)
FOLDER = os.path.dirname(os.path.realpath(__file__))


def find_package(folders):
    """Returns the spec and the (major, minor) version of the first package `quorate` in the folders.

    A single file that happens to be called quorate.py is skipped.
    """
    specs = [importlib.machinery.PathFinder.find_spec("quorate", [folder]) for folder in folders]
    for spec in specs:
        if spec is None or spec.origin is None:
            continue
        is_package = bool(spec.submodule_search_locations)
        if not is_package:
            continue

        source = spec.loader.get_source("quorate") or ""
        version = re.search(r"^__version__ = .(\d+)\.(\d+)", source, re.MULTILINE)
        if version:
            return spec, tuple(map(int, version.groups()))
    return None, None


def choose_package():
    """If the package is installed, checks its version and moves the worker's copy out of the way."""
    others = [folder for folder in sys.path if os.path.realpath(folder) != FOLDER]
    sys.path[:] = [FOLDER, *others]
    installed, version = find_package(others)
    if installed is None:
        return

    _, own = find_package([FOLDER])
    if not OLDEST_VERSION <= version <= own:
        sys.exit(
            "the package quorate {}.{} in {} does not fit this worker, which takes {}.{} to {}.{}: "
            "install the wheel in dist/python of the worker's npm package, or upgrade the worker".format(
                *version, os.path.dirname(installed.origin), *OLDEST_VERSION, *own
            )
        )

    os.rename(os.path.join(FOLDER, "quorate"), os.path.join(FOLDER, "unused-quorate"))
    importlib.invalidate_caches()


def import_package():
    """Imports the package by its spec, because a plain import could find a file quorate.py first."""
    spec, _ = find_package(sys.path)
    sys.modules["quorate"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules["quorate"])


if __name__ == "__main__":
    if sys.version_info < (3, 9):  # noqa: UP036
        sys.exit(f"handlers need Python 3.9 or newer, and {sys.executable} is older")

    choose_package()
    import_package()
    del sys.argv[0]
    importlib.import_module("quorate._process.main").serve(sys.argv[0])
elif "quorate" not in sys.modules:
    import_package()
