"""Tells the client's ordinary tests from those that need a refinement from ``primitives/runtime/``.

``--ordinary`` leaves out the latter. The others must also pass with ``QUORATE_REFINEMENTS=off``.

In ``make test-all``, ``tests/cluster/calls/test_refinements.py`` runs the ordinary tests of blocks a second
time, like this::

    QUORATE_REFINEMENTS=off make test ARGS="--ordinary tests/cluster/locks/test_lost_blocks.py"
"""

from __future__ import annotations

from typing import Final

import pytest

REFINED: Final = {
    "test_blocks_left_elsewhere.py": (
        "test_a_deposed_leader_on_an_exit_stack_is_cancelled",
        "test_a_lock_that_a_helper_put_on_a_generators_stack_spares_the_reader",
        "test_a_lost_lock_cancels_the_generator_and_not_its_reader",
        "test_a_lost_lock_cancels_the_task_that_entered_it_under_wait_for",
        "test_a_shared_wrapper_releases_no_grant_of_another_block[",
        "test_an_exit_that_fits_blocks_of_several_other_tasks_is_refused[trio",
        "test_another_task_closes_an_exit_stack",
        "test_another_task_closes_generators_in_any_order",
        "test_each_block_of_a_shared_handle_releases_its_own_permit",
        "test_lost_locks_on_an_exit_stack_cancel_its_task_but_no_shield",
        "test_nested_blocks_of_one_task_end_in_order_whatever_wraps_them",
        "test_no_cancellation_follows_the_block_of_a_lost_lock",
        "test_the_end_of_the_loop_closes_open_generators",
        "test_the_generator_of_a_reader_that_failed_is_collected",
        "test_wait_for_enters_a_reentrant_lock_again_and_another_task_does_not",
    ),
    "test_interrupted_calls.py": (
        "test_a_block_whose_exit_is_cut_short_releases",
        "test_a_handler_that_has_interrupted_a_future_gets_an_error_and_can_close",
    ),
    "test_lost_blocks.py": (
        "test_a_block_in_which_a_group_has_failed_before_raises_session_lost",
        "test_a_block_inside_wait_for_raises_there[True",
        "test_a_block_that_could_not_be_cancelled_does_not_begin",
        "test_a_groups_error_does_not_replace_the_cancellation",
        "test_a_loss_is_logged_if_the_task_that_entered_has_ended",
        "test_bytecode_that_is_not_understood_is_refused_with_the_version",
        "test_the_cleanup_of_a_lost_block_may_wait[True",
        "test_wait_for_does_not_swallow_the_cancellation",
    ),
    "test_refinements.py": ("test_",),
}
"""By file: how the names of the tests that need a refinement begin."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--ordinary", action="store_true", help="leave out the tests that need a refinement")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("ordinary"):
        refined = [item for item in items if item.name.startswith(REFINED.get(item.path.name, ()))]
        config.hook.pytest_deselected(items=refined)
        items[:] = [item for item in items if item not in refined]
