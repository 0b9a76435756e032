"""Looks into exception groups, in which nurseries and task groups wrap errors."""

from __future__ import annotations


def leaf_errors(error: BaseException) -> list[BaseException]:
    """The errors within nested exception groups, in order, or ``error`` itself if it is not a group."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for inner in error.exceptions for leaf in leaf_errors(inner)]
    return [error]


def first_leaf_error(error: BaseException) -> BaseException:
    """The first of :func:`leaf_errors`."""
    return leaf_errors(error)[0]
