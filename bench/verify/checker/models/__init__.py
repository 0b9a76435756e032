"""Models of correct objects. Each type of primitive has a module, which defines its ``Kind``.

Each module's docstring lists the operations that a history may have. An operation has the same result as the
Python handle's method, unless an arrow (→) gives another result. These rules apply to all kinds:

- An entry is null, or an object with ``value`` and ``revision``.
- A token is either a plain number, or the field ``token`` or ``term`` of an object.
- A call returns false if it made no change, such as a ``replace`` or ``remove`` whose ``revision`` did not
  match.
- Where the result is a revision, null means that it is unknown.
- Calls on several keys at once (``size``, ``items``, ``elements`` and ``clear`` of maps and sets) are atomic
  only for pinned objects, so record them only for those.
- Do not record entries that expire during the history.
- Record ``Compacted`` as the result ``"compacted"``, and ``CommandRefused`` as ``"refused"``.

Some operations are marked *for short histories*. Use them only on small, pinned objects whose watches are not
recorded. If the history uses leases, compactions or listings, the object must also be new, and its leases
must outlast the history.

If a history uses any operation in ``Kind.plain``, the whole object is checked with another model. That is
either a *plain* model (``plain.py``), or a *staged* model (``staged.py``) if calls can wait or hold
something. The checker then refuses the operations that this model does not know.
"""
