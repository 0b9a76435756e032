"""Builds a gate that knows some tokens."""

from argon2 import PasswordHasher

from quorate.ops.nodes.new_tokens import new_token
from quorate.shards.frontends.gate.gate import Gate
from quorate.shards.replica.system.access import Access


def older_token(user):
    """One with a random salt, as older releases make it."""
    text, token = new_token(user)
    return text, token._replace(hash=PasswordHasher(1, 8, 1).hash(text.split("_")[2]))


def gate_of(*tokens, expires=None, news=None):
    users = {token.user: () for token in tokens}
    access = Access(True, users, {}, {token.id: token for token in tokens}, expires or {})
    return Gate(lambda: access, news=news)
