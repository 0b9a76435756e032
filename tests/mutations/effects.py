"""Planted bugs in the effects of users' state machines."""

from quorate.primitives.host.effects.applying import EffectsApplier
from tests.mutations.registry import mutation


@mutation(
    "stamp-unchecked",
    "A replica applies effects that came from another state than its own.",
    rule="stale effects never count",
    suites=("dice",),
)
def _stamp_unchecked(patch):
    patch.setattr(EffectsApplier, "is_stale", lambda self, instance, expected: False)
