"""Compacts deleted rows away, because they take disk space and slow down scans.

- ``removals.py``: counts deleted rows, and decides what to compact. Start reading here.
- ``scan_timing.py``: estimates how much time scans lose on deleted rows
- ``reclaimer.py``: the thread that compacts
"""

# A listing or a sorted read is slow for some seconds after many thousands of keys in or next to its range
# were removed. Users need do nothing: slow reads make the store compact sooner.
