"""Planted bugs in ``client.atomically``."""

from quorate.primitives.transactions.atomic_reads import Entry, Range
from quorate.primitives.transactions.atomically import Calls, Transaction
from tests.mutations.registry import mutation

RULE, SUITES = "transactions are strictly serializable", ("bank",)


def _ignore_reads(patch, is_ignored):
    reads = Transaction._list_reads
    patch.setattr(
        Transaction, "_list_reads", lambda self: [one for one in reads(self) if not is_ignored(one)]
    )


@mutation("absent-key-unchecked", "The commit ignores a read that found nothing.", rule=RULE, suites=SUITES)
def _absent_unchecked(patch):
    _ignore_reads(patch, lambda read: isinstance(read, Entry) and not read.revision)


@mutation("range-unchecked", "The commit ignores the ranges that were read.", rule=RULE, suites=SUITES)
def _range_unchecked(patch):
    _ignore_reads(patch, lambda read: isinstance(read, Range))


@mutation("torn-view-returned", "A function that only reads is never checked.", rule=RULE, suites=SUITES)
def _torn_view(patch):
    async def trusting(self):
        return True

    patch.setattr(Transaction, "_are_reads_consistent", trusting)


@mutation("first-read-unchecked", "The check by queries skips the first read.", rule=RULE, suites=SUITES)
def _first_unchecked(patch):
    find_changed = Calls.find_changed
    patch.setattr(Calls, "find_changed", lambda self, entries: find_changed(self, entries[1:]))
