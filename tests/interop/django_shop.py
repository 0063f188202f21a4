"""A Django application with a database, a setting and a lock, for gunicorn and Celery. It runs in its own directory."""

import os
import time

import django
from celery import Celery
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpResponse
from django.urls import path

from zkstore.client import connect_blocking

client = connect_blocking(os.environ["SERVERS"], timeout_ms=int(os.environ["TIMEOUT_MS"])).open()
price = client.setting("/price", int, default=0).open()
lock = client.lock("/lock")

settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["*"],
    DEBUG_PROPAGATE_EXCEPTIONS=True,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db", "OPTIONS": {"timeout": 120}}},
)
django.setup()
application = get_wsgi_application()

app = Celery("django_shop", broker="filesystem://")
app.conf.broker_transport_options = {"data_folder_in": "queue", "data_folder_out": "queue", "polling_interval": 0.05}
app.conf.update(worker_prefetch_multiplier=0, worker_enable_remote_control=False)


def order():
    """Create an order. Two concurrent lock holders would give two orders the same number."""
    with lock as held, connection.cursor() as cursor:
        (number,) = cursor.execute("select count(*) from orders").fetchone()
        time.sleep(0.005)
        row = [number, held.fence, price.value, os.getpid(), client.session_id]
        cursor.execute("insert into orders values (%s, %s, %s, %s, %s)", row)


app.task(order, name="order")
urlpatterns = [path("order", lambda request: HttpResponse(order() or "ordered"))]
