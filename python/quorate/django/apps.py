from django.apps import AppConfig
from django.tasks import task_backends


class QuorateConfig(AppConfig):  # type: ignore[misc]
    name = "quorate.django"
    label = "quorate"

    def ready(self) -> None:
        """Django creates backends lazily, so a wrong option would otherwise fail a request, not the start."""
        task_backends.all()
