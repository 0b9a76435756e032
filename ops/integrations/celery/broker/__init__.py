"""The parts of the kombu transport. ``celery/transport.py`` says how they fit together."""
