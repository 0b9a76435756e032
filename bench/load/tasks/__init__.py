"""Measures Celery on Quorate, compared with Redis and RabbitMQ."""

from quorate.bench.harness.program import require

require("tasks", "celery", "celery")
