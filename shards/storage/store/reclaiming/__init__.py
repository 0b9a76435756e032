"""Frees the space and the time that removed rows take.

- ``removals.py``: counts them, and decides what to compact. Start reading here.
- ``scan_timing.py``: estimates what they cost scans
- ``reclaimer.py``: the thread that compacts
"""
