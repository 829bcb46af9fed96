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
    if any(middleware.is_async for middleware in registry.middleware):
        for name in registry.handlers:
            if not is_async(name):
                raise TypeError(f"an async middleware cannot wrap the plain function {name!r}: change either")


def _load_module(name: str) -> None:
    _search_first(os.getcwd())
    if importlib.util.find_spec(name.partition(".")[0]) is None:
        raise ImportError(f"{name} is neither a file in {os.getcwd()}, nor a module of {sys.executable}")
    if name == "quorate.django" and "DJANGO_SETTINGS_MODULE" not in os.environ:
        raise ImportError("quorate.django needs the variable DJANGO_SETTINGS_MODULE, as in your manage.py")

    _set_up_django()
    importlib.import_module(name)


def _load_file(path: str) -> None:
    """Imports a file and sets Django up.

    The file comes first, because it may prepare the environment and call `django.setup()` itself. If
    the import fails because Django is not ready, Django is set up and the file is imported again.
    """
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
        # DJANGO_SETTINGS_MODULE may be meant for another program.
        print(f"Django is not set up for {path}:\n{traceback.format_exc()}", file=sys.stderr)


def _forget_failed_modules() -> None:
    """Removes what a failed import has registered, because the next import will register it again."""

    def is_loaded(function: object) -> bool:
        return function.__module__ in sys.modules

    registry.handlers = {
        name: entry for name, entry in registry.handlers.items() if is_loaded(entry.function)
    }
    registry.middleware = [entry for entry in registry.middleware if is_loaded(entry.function)]


def _set_up_django() -> None:
    if os.environ.get("DJANGO_SETTINGS_MODULE") and importlib.util.find_spec("django"):
        import django
        from django.apps import apps

        if not apps.ready:
            django.setup()


def _search_first(folder: str) -> None:
    """Puts a folder second in `sys.path`. The worker's folder stays first, as it may hold `quorate`."""
    sys.path.insert(1, folder)


def _import_file(path: str) -> None:
    """Imports the file under its own name, so that pickle and multiprocessing find its functions."""
    folder, name = os.path.split(os.path.splitext(path)[0])

    # Walk up through the packages: /app/shop/tasks.py can be `shop.tasks` with the root /app.
    root = folder
    while os.path.exists(os.path.join(root, "__init__.py")) and root != os.path.dirname(root):
        root, package = os.path.split(root)
        name = f"{package}.{name}"
    _search_first(root)
    sys.path.extend(entry for entry in (folder, os.getcwd()) if entry not in sys.path)

    is_in_package = root != folder
    if is_in_package or getattr(sys.modules.get(name), "__file__", None) == path:
        importlib.import_module(name.removesuffix(".__init__"))
        return

    # A file such as json.py must not replace the loaded module of the same name.
    free_name = f"_{name}_" if name in sys.modules else name
    spec: Any = importlib.util.spec_from_file_location(free_name, path)
    sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    try:
        spec.loader.exec_module(sys.modules[spec.name])
    except BaseException:
        del sys.modules[spec.name]
        raise
