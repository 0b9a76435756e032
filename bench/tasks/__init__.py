"""Measures Celery on Quorate, beside Redis and RabbitMQ."""
