"""The parts of Celery's result backend."""
