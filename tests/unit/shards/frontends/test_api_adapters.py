"""The functions that adapt a method of the gRPC API to its Python handle."""

from inspect import Parameter, signature

import pytest

from quorate.shards.frontends.api.invoking import _ADAPTERS


@pytest.mark.parametrize("method", _ADAPTERS)
def test_no_field_of_a_request_can_collide_with_an_adapters_own_parameters(method):
    """A map's ``compare_and_set`` has a field ``session``, for example."""
    session, call, *_ = signature(_ADAPTERS[method]).parameters.values()
    assert session.kind == call.kind == Parameter.POSITIONAL_ONLY
