"""Models of correct objects. Each type of primitive has a module, which defines its ``Kind``.

Each module's docstring lists the operations that a history may have. Unless an arrow says otherwise, a result
is that of the Python handle's method. These rules apply to all kinds:

- An entry is null, or an object with ``value`` and ``revision``.
- A token is either a plain number, or the field ``token`` or ``term`` of an object.
- A change that was not made returns false, such as a ``replace`` or ``remove`` whose ``revision`` did not
  match.
- Where the result is a revision, null means that it is unknown.
- Calls on several keys at once (``size``, ``items``, ``elements`` and ``clear`` of maps and sets) are atomic
  only for pinned objects, so record them only for those.
- Do not record entries that expire during the history.
- Record ``Compacted`` as the result ``"compacted"``, and ``CommandRefused`` as ``"refused"``.

Some operations are *for short histories* of small, pinned objects without recorded watches. With leases,
compactions or listings, the object must also be new, and its leases must outlast the history.

One call of an operation in ``Kind.plain`` selects another model for the whole object: a *plain* one
(``plain.py``), or a *staged* one (``staged.py``) for calls that wait or hold something. The checker then
refuses the operations that this model does not know.
"""
