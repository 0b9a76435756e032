"""Writes the typed methods of the client."""


def files(schema):
    return {}
