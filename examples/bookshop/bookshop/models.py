from django.db import models

PRICES = {"Emma": 900, "Middlemarch": 1400, "Ulysses": 1200}


class Order(models.Model):
    id = models.UUIDField(primary_key=True)
    email = models.EmailField()
    book = models.TextField()
    cents = models.IntegerField()
    # order.ts sets it to "paid", "declined" or "failed".
    state = models.TextField(default="new")


class Reader(models.Model):
    email = models.EmailField(primary_key=True)
    last_newsletter = models.IntegerField(db_default=0)
