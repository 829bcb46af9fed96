"""What an editor does in the sites of wagtail.long.ts."""

import json  # noqa: F401 (the test prints each result with it)

import django

django.setup()

from django.contrib.auth.models import User
from django.core.files.base import ContentFile
from django.db import transaction
from django.tasks import default_task_backend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.test import Client
from home.models import HomePage
from wagtail.documents.models import Document
from wagtail.models import Page


def list_pages():
    return HomePage.objects.filter(depth=3).order_by("id")


def publish(path, title, slug):
    browser = Client()
    browser.force_login(User.objects.get_or_create(username="editor", is_superuser=True)[0])
    # The transaction is that of ATOMIC_REQUESTS.
    with transaction.atomic():
        response = browser.post(path, {"title": title, "slug": slug, "action-publish": "1"})
    assert response.status_code == 302, response.status_code


def create_pages(count):
    home = HomePage.objects.get(depth=2)
    for _ in range(count):
        publish(f"/admin/pages/add/home/homepage/{home.id}/", "Draft", f"page-{list_pages().count()}")


def rename_pages():
    for page in list(list_pages()):
        publish(f"/admin/pages/{page.id}/edit/", f"Renamed{page.id}x", page.slug)


@transaction.atomic
def rename_and_roll_back():
    page = list_pages().first()
    publish(f"/admin/pages/{page.id}/edit/", "Never", page.slug)
    transaction.set_rollback(True)


def search_pages():
    missed = [
        page.id
        for page in list_pages()
        if [each.id for each in Page.objects.live().search(f"Renamed{page.id}x")] != [page.id]
    ]
    return {"found": list_pages().count() - len(missed), "missed": missed}


def add_document():
    Document.objects.create(title="Report", file=ContentFile(b"text", name="report.txt"))


def delete_documents():
    Document.objects.all().delete()


def get_status(id):
    try:
        return default_task_backend.get_result(id).status
    except TaskResultDoesNotExist:
        return None
