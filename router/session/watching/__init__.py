"""The session's watches. ``watches.py`` explains why a watch neither misses nor repeats an event.

``streams.py`` has a watch's buffers, and ``held_answers.py`` the answers that wait for events.
"""
