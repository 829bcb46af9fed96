from django.apps import AppConfig


class QuorateConfig(AppConfig):  # type: ignore[misc]
    """Django checks task backends only if `django.tasks` is imported during its setup, as this app does."""

    name = "quorate.django"
    label = "quorate"
