"""A backend for `django.tasks` of Django 6: see docs/guides/django.md.

    TASKS = {"default": {"BACKEND": "quorate.django.QuorateBackend", "OPTIONS": {"prefix": "mysite"}}}

`quorate worker --handlers quorate.django` runs the tasks of all installed apps. Each is a handler, whose
name is the prefix and the function's path, as in `mysite:shop.tasks.confirm`, and whose input is
{"args": [...], "kwargs": {...}}.
"""

from ._backend import QuorateBackend

__all__ = ["QuorateBackend"]
