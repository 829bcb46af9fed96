import uuid

from django import forms
from django.db import transaction
from django.http import HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.tasks import default_task_backend
from django.views.decorators.http import require_POST
from quorate import QuorateError

from .models import PRICES, Order, Reader
from .tasks import send_confirmation


class OrderForm(forms.Form):
    # The form brings the id, so a visitor who sends it again after an error places one order.
    id = forms.UUIDField(widget=forms.HiddenInput, initial=uuid.uuid4)
    email = forms.EmailField()
    book = forms.ChoiceField(choices={title: title for title in PRICES})
    card = forms.CharField(help_text="A token of the payment provider")
    newsletter = forms.BooleanField(required=False)


def show_form(request):
    return render(request, "order.html", {"form": OrderForm()})


@require_POST
def place_order(request):
    form = OrderForm(request.POST)
    if not form.is_valid():
        return render(request, "order.html", {"form": form}, status=400)
    data = form.cleaned_data
    fields = {"email": data["email"], "book": data["book"], "cents": PRICES[data["book"]]}
    with transaction.atomic():
        order, _ = Order.objects.get_or_create(id=data["id"], defaults=fields)
        # The task is submitted after the commit, so it will find the order. A rollback sends no mail.
        send_confirmation.enqueue(str(order.id))
        if data["newsletter"]:
            Reader.objects.get_or_create(email=order.email)
    # Unlike `enqueue`, `client.submit` does not wait for a commit, so it belongs after the transaction.
    payment = {"id": str(order.id), "cents": order.cents, "card": data["card"]}
    try:
        default_task_backend.client.submit("order", payment, id=f"order-{order.id}")
    except QuorateError as error:
        if error.code != "taskConflict":
            raise
        return HttpResponse('This order has another card. <a href="/">Place a new one.</a>\n', status=409)
    return redirect("order", order.id)


def show_order(request, id):
    order = get_object_or_404(Order, id=id)
    return HttpResponse(f"Your order of {order.book} is {order.state}.\n", content_type="text/plain")
