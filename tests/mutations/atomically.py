"""Planted bugs in ``client.atomically``."""

from quorate.primitives.handles.atomically import Transaction
from tests.mutations.registry import mutation

RULE, SUITES = "transactions are strictly serializable", ("bank",)


@mutation("absent-key-unchecked", "The commit ignores a read that found nothing.", rule=RULE, suites=SUITES)
def _absent_unchecked(patch):
    reads = Transaction._reads
    patch.setattr(Transaction, "_reads", lambda self: [entry for entry in reads(self) if entry.revision])


@mutation("torn-view-returned", "A function that only reads is never checked.", rule=RULE, suites=SUITES)
def _torn_view(patch):
    async def trusting(self):
        return True

    patch.setattr(Transaction, "_saw_one_moment", trusting)
