"""Finds the project's tasks. A name from the cluster is only looked up, and never imported."""

from __future__ import annotations

import sys
from importlib import import_module
from typing import Any

from django.apps import apps
from django.conf import settings
from django.tasks import Task
from django.utils.module_loading import module_has_submodule

_known: dict[str, Any] = {}


def import_project() -> None:
    """Imports each app's module `tasks`, and the URLconf, whose views import the tasks that they use."""
    skipped = {
        app for backend in settings.TASKS.values() for app in backend.get("OPTIONS", {}).get("skip_apps", ())
    }
    for app in apps.get_app_configs():
        if skipped.isdisjoint((app.name, app.label)) and module_has_submodule(app.module, "tasks"):
            _import_tasks(app.name)

    urls = getattr(settings, "ROOT_URLCONF", None)
    if isinstance(urls, str):
        import_module(urls)


def _import_tasks(app: str) -> None:
    """An import error is fatal on purpose: if the worker fails, a broken deploy is rolled back."""
    try:
        import_module(f"{app}.tasks")
    except Exception as error:
        raise ImportError(
            f"the tasks of the app {app} cannot be imported ({type(error).__name__}: {error}). If they were "
            f'written for another queue, add "skip_apps": ["{app}"] to the OPTIONS in TASKS'
        ) from error


def list_tasks() -> dict[str, Any]:
    """The tasks of all imported modules, by path."""
    for module in list(sys.modules.values()):
        # `getattr` and `isinstance` would evaluate lazy modules and objects.
        if issubclass(type(module), type(sys)):
            for value in list(object.__getattribute__(module, "__dict__").values()):
                if issubclass(type(value), Task):
                    _known.setdefault(value.module_path, value)
    return _known


def find_task(path: str) -> Any:
    """None if the project has no such task."""
    if path not in _known and path not in list_tasks():
        import_project()
        list_tasks()
    return _known.get(path)
