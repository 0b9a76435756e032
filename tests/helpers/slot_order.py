"""Names whose slots have a known order. In a transaction across groups, the highest slot decides."""

from contextlib import contextmanager

from quorate.router.slots import slot_of_name


@contextmanager
def in_slot_order(*clients):
    """Makes these clients reserve their slots one by one, as they do after a conflict."""
    for client in clients:
        client.send_shares = lambda shares, pause_s, _, send=client.send_shares: send(shares, pause_s, True)
    try:
        yield
    finally:
        for client in clients:
            del client.send_shares


def names_in_slot_order(shards, namespace=""):
    """Three names with rising slots. The middle one shares its group with neither of the others, so it
    decides in a transaction with the first, and prepares in one with the last."""
    names = {slot_of_name(shards.salt, namespace, name): name for name in map(str, range(100, 300))}
    chosen = []
    for slot in sorted(names):
        if not chosen or shards.owners[slot] != shards.owners[chosen[-1]]:
            chosen.append(slot)
    return [names[slot] for slot in chosen[:3]]
