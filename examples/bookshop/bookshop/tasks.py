from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from smtplib import SMTPRecipientsRefused

from django.core.mail import send_mail
from django.tasks import default_task_backend, task
from quorate import NonRetryableError, set_process_concurrency

from .models import Order, Reader

# These tasks mostly wait for the mail server. Each of the ten has a connection to the database.
set_process_concurrency(10)


@task(priority=10)
def send_confirmation(order_id):
    order = Order.objects.get(id=order_id)
    send_mail("Your order", f"We have your order of {order.book}.", None, [order.email])


@task
def send_receipt(order_id):
    """order.ts runs it as a child."""
    order = Order.objects.get(id=order_id)
    send_mail("Your receipt", f"You have paid {order.cents / 100:.2f}.", None, [order.email])


@task(priority=-10)
def send_newsletter(number, email):
    try:
        send_mail(f"Newsletter {number}", "We have new books.", None, [email])
    except SMTPRecipientsRefused as error:
        # Every list has dead addresses. A code from 500 on is final.
        if all(code >= 500 for code, _ in error.recipients.values()):
            raise NonRetryableError(str(error)) from error
        raise


@task
def publish_newsletter(number):
    """Submits a mail for each reader. Another attempt continues, and submits none twice."""

    def submit(email):
        # Django's `enqueue` takes no id, so it would create a second task.
        default_task_backend.client.submit(
            default_task_backend.get_handler_name(send_newsletter),
            {"args": [number, email]},
            id=f"newsletter-{number}-{sha256(email.encode()).hexdigest()}",
            queue=send_newsletter.queue_name,
            priority=send_newsletter.priority,
        )

    waiting = Reader.objects.filter(last_newsletter__lt=number).order_by("email")
    # Each submit waits for the managers' disks, so several run at once.
    with ThreadPoolExecutor(10) as threads:
        while emails := list(waiting.values_list("email", flat=True)[:100]):
            list(threads.map(submit, emails))
            Reader.objects.filter(email__in=emails).update(last_newsletter=number)
