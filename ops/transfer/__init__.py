"""``quorate export`` and ``quorate import``; ``docs/reference/export-format.md`` describes their files.

- ``lines``: encodes keys, values and other fields as JSON.
- ``sources`` and ``backup_source``: run an export's queries on a cluster or a backup.
- ``readers`` and ``exporting``: write the lines for each type, and the whole file.
- ``loaders``: the commands that restore each type's lines.
- ``checking`` and ``importing``: the two passes of an import.
"""
