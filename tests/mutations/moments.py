"""Planted bugs in a linearizable ``get_many``."""

from quorate.primitives.handles import moments
from tests.mutations.registry import mutation


@mutation(
    "pages-of-get-many-unchecked",
    "get_many returns pages that it has read at different moments.",
    rule="a linearizable get_many is one moment",
    suites=("bank",),
)
def _pages_unchecked(patch):
    async def trusting(handle, query, pages):
        return True

    patch.setattr(moments, "_are_unchanged", trusting)
