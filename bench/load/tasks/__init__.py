"""Measures Celery on Quorate, compared with Redis and RabbitMQ."""

from quorate.bench.harness.program import require_module

require_module("tasks", "celery", "celery")
