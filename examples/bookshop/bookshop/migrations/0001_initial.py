from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.CreateModel(
            name="Order",
            fields=[
                ("id", models.UUIDField(primary_key=True, serialize=False)),
                ("email", models.EmailField(max_length=254)),
                ("book", models.TextField()),
                ("cents", models.IntegerField()),
                ("state", models.TextField(default="new")),
            ],
        ),
        migrations.CreateModel(
            name="Reader",
            fields=[
                ("email", models.EmailField(max_length=254, primary_key=True, serialize=False)),
                ("last_newsletter", models.IntegerField(db_default=0)),
            ],
        ),
    )
