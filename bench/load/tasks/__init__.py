"""Measures Celery on Quorate, beside Redis and RabbitMQ."""

from quorate.bench.harness.program import require

require("tasks", "celery", "celery")
