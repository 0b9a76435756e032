"""Reads the audit log of a running node."""

import json


def whole_lines(path):
    """The lines of the log, without one that the node is still writing."""
    return [json.loads(line) for line in path.read_text().split("\n")[:-1]]


def request_lines(path):
    """The lines that requests wrote at once. Tests that compare lines need these: a timer writes how often a
    refusal was repeated, so such a line can appear during any later test."""
    return [line for line in whole_lines(path) if "repeated" not in line]
