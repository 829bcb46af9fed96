from django.urls import path

from . import views

urlpatterns = [
    path("", views.show_form),
    path("orders", views.place_order),
    path("orders/<uuid:id>", views.show_order, name="order"),
]
