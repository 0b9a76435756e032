"""The session's watches. ``watches.py`` explains why a watch neither misses nor repeats an event.

``streams.py`` has a watch's buffers, and ``held_answers.py`` delays answers until the watches have received
their events.
"""
