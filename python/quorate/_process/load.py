"""Imports the file or module of --handlers, and sets Django up if DJANGO_SETTINGS_MODULE asks for it."""

from __future__ import annotations

import importlib.util
import os
import sys
import traceback
from typing import Any

from .._registry import registry
from .calls import is_async


def load(source: str) -> None:
    """`source` is an absolute path, or the name of a module."""
    registry.is_in_worker = True
    if os.path.isabs(source):
        _load_file(source)
    else:
        _load_module(source)
    if "django.tasks" in sys.modules and sys.modules["django.conf"].settings.configured:
        from ..django._handlers import register_tasks

        register_tasks(discovers=source == "quorate.django")
    if not registry.handlers:
        hint = ", or with @task and Quorate's backend in TASKS" if "django" in sys.modules else ""
        raise ImportError(f"{source} has no function with @handler{hint}")
    if any(each.is_async for each in registry.middleware):
        for name in registry.handlers:
            if not is_async(name):
                raise TypeError(f"an async middleware cannot wrap the plain function {name!r}: change either")


def _load_module(name: str) -> None:
    _prefer(os.getcwd())
    if importlib.util.find_spec(name.partition(".")[0]) is None:
        raise ImportError(f"{name} is neither a file in {os.getcwd()}, nor a module of {sys.executable}")
    if name == "quorate.django" and "DJANGO_SETTINGS_MODULE" not in os.environ:
        raise ImportError("quorate.django needs the variable DJANGO_SETTINGS_MODULE, as in your manage.py")
    _set_up_django()
    importlib.import_module(name)


def _load_file(path: str) -> None:
    """The file comes before Django, because it may prepare the environment and call setup() itself."""
    try:
        _import_file(path)
        needs_django = False
    except Exception as error:
        needs_django = type(error).__name__ == "AppRegistryNotReady"
        if not needs_django:
            raise
    if needs_django:
        _forget_failed_modules()
        _set_up_django()
        _import_file(path)
        return
    uses_django = "django.tasks" in sys.modules
    try:
        _set_up_django()
    except Exception:
        if uses_django:
            raise
        # The variable may be meant for another program.
        print(f"Django is not set up for {path}:\n{traceback.format_exc()}", file=sys.stderr)


def _forget_failed_modules() -> None:
    def is_loaded(function: object) -> bool:
        return function.__module__ in sys.modules

    registry.handlers = {name: each for name, each in registry.handlers.items() if is_loaded(each.function)}
    registry.middleware = [each for each in registry.middleware if is_loaded(each.function)]


def _set_up_django() -> None:
    if os.environ.get("DJANGO_SETTINGS_MODULE") and importlib.util.find_spec("django"):
        import django
        from django.apps import apps

        if not apps.ready:
            django.setup()


def _prefer(folder: str) -> None:
    """The first entry is the worker's folder, which may have this package."""
    sys.path.insert(1, folder)


def _import_file(path: str) -> None:
    """Imports the file under its own name, so that pickle and multiprocessing find its functions."""
    folder, name = os.path.split(os.path.splitext(path)[0])
    root = folder
    while os.path.exists(os.path.join(root, "__init__.py")) and root != os.path.dirname(root):
        root, package = os.path.split(root)
        name = f"{package}.{name}"
    _prefer(root)
    sys.path.extend(each for each in (folder, os.getcwd()) if each not in sys.path)
    if root != folder or getattr(sys.modules.get(name), "__file__", None) == path:
        importlib.import_module(name.removesuffix(".__init__"))
        return
    spec: Any = importlib.util.spec_from_file_location(f"_{name}_" if name in sys.modules else name, path)
    sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    try:
        spec.loader.exec_module(sys.modules[spec.name])
    except BaseException:
        del sys.modules[spec.name]
        raise
