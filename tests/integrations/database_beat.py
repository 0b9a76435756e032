"""The sources of a Django project whose Celery beat keeps its schedule in a database."""

SETTINGS = """
INSTALLED_APPS, USE_TZ = ["django_celery_beat"], True
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db", "OPTIONS": {"timeout": 60}}}
"""
APP = """
import os, celery, quorate.celery
app = celery.Celery("shop", broker="memory://")
app.conf.update(beat_quorate_options={"session_timeout": 2}, result_expires=None, beat_max_loop_interval=0.1)

@celery.signals.after_task_publish.connect
def note(**_):
    from django_celery_beat.models import PeriodicTask
    with open("sent", "a") as sent:
        task = PeriodicTask.objects.get()
        print(os.getpid(), task.total_run_count, round(task.last_run_at.timestamp() * 1000), file=sent)
"""
SCHEDULE = """
import django; django.setup()
from django.core.management import call_command
from django_celery_beat.models import IntervalSchedule, PeriodicTask
call_command("migrate", verbosity=0)
every = IntervalSchedule.objects.create(every=200_000, period="microseconds")
PeriodicTask.objects.create(name="poll", task="shop.poll", interval=every)
"""
