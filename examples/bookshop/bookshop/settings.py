import os

SECRET_KEY = os.environ["DJANGO_KEY"]
ALLOWED_HOSTS = [os.environ["DOMAIN"]]
# Traefik ends TLS. If Django took a request for plain HTTP, its check against CSRF would refuse it.
SECURE_PROXY_SSL_HEADER = ("HTTP_X_FORWARDED_PROTO", "https")
INSTALLED_APPS = ["bookshop", "quorate.django"]
ROOT_URLCONF = "bookshop.urls"
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]

DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": os.environ["PGHOST"],
        "NAME": os.environ["PGDATABASE"],
        "USER": os.environ["PGUSER"],
        "PASSWORD": os.environ["PGPASSWORD"],
        "CONN_MAX_AGE": 60,
        "CONN_HEALTH_CHECKS": True,
    }
}

TASKS = {
    "default": {
        "BACKEND": "quorate.django.QuorateBackend",
        # The prefix keeps other projects on the cluster from running this project's tasks.
        "OPTIONS": {"prefix": "bookshop", "token": os.environ["SHOP_TOKEN"]},
    }
}

EMAIL_HOST = os.environ["MAIL_HOST"]
EMAIL_TIMEOUT = 30
DEFAULT_FROM_EMAIL = f"books@{os.environ['DOMAIN']}"

# Without DEBUG, Django would not print the errors of requests.
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"stderr": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["stderr"], "level": "WARNING"},
}
