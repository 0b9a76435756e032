"""The rows of a group. Start with ``tables.py``: ordered rows, with buffered writes in front of the store.

- ``layout.py``: the key of each kind of row
- ``ranges.py``: reads many ranges of keys in slices
- ``read_ahead.py``: turns a query's lookups of adjacent rows into scans
- ``counts.py``: remembers how many rows a table has in each block of keys
- ``budget.py``: how much work a background job may do in one slice
"""
