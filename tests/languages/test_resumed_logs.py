"""A Go or Java ``tail`` or ``consume`` whose stream breaks reports what happened to the log meanwhile, and
does not take a gap in the indexes for a loss."""

import pytest

import quorate.blocking
from tests.helpers.restored_nodes import run
from tests.helpers.waiting import GUARD_S
from tests.languages import test_other_clusters as others

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
command, connect, place, stack = others.command, others.connect, others.place, others.stack
READERS = {"tail": (), "consume": ("me",)}


def restore(place, data):
    backup = str(place.folder / f"{data}.backup")
    run("snapshot", "save", backup, url=place.url)
    run("snapshot", "restore", "--lock-wait=0", backup, str(place.folder / data), "--name=n1")
    place.kill()
    place.start(data)


def outcome(stream):
    """Returns the next entry's value, or the kind of the error. That of EntriesMissed has the count."""
    answer = stream.begin("next")
    error = answer.exception(GUARD_S)
    if error is None:
        return answer.result()["value"]
    return error.message.partition(" entries")[0].split()[-1] if error.kind == "EntriesMissed" else error.kind


def append(log):
    log.append("next")


def remove_delivered(log):
    log.clear()
    log.append("next")


def trim_unread(log):
    log.trim(log.append_many(["lost", "lost", "next"])[-1])


def retain_less(log):
    log.retain(entries=1)
    log.append_many(["lost", "lost", "lost", "next"])


def recreate(log):
    log.delete()
    log.append_many(["of another log"] * 5)


CHANGES = {append: "next", remove_delivered: "next", trim_unread: "2", retain_less: "3", recreate: "Deleted"}


@pytest.mark.parametrize("has_gap", [True, False])
def test_a_stream_that_breaks_reports_only_real_losses(place, connect, has_gap):
    names = {(reader, change): f"{reader} {change.__name__}" for reader in READERS for change in CHANGES}
    with quorate.blocking.connect(place.url) as client:
        for name in names.values():
            client.log(name).append("first")
    if has_gap:
        restore(place, "restored")
    program, streams = connect(f"quorate+grpc://{place.grpc}"), {}
    for (reader, change), name in names.items():
        streams[reader, change] = program.client("log", name)(reader, *READERS[reader], start=0)
        assert outcome(streams[reader, change]) == "first"
    with quorate.blocking.connect(place.url) as client:
        for name in names.values():
            client.log(name).save("me", 1)
    place.kill()
    place.start("restored" if has_gap else "own")
    with quorate.blocking.connect(place.url) as client:
        for (_, change), name in names.items():
            change(client.log(name))
    assert {name: outcome(streams[key]) for key, name in names.items()} == {
        name: CHANGES[change] for (_, change), name in names.items()
    }


def test_a_restore_ends_a_tail_and_a_consumer_continues(place, connect):
    program, streams = connect(f"quorate+grpc://{place.grpc}"), {}
    for reader, arguments in READERS.items():
        log = program.client("log", reader)
        log("append", "first")
        streams[reader] = log(reader, *arguments, start=0)
        assert outcome(streams[reader]) == "first"
        log("save", "me", 1)
    restore(place, "restored")
    for reader in READERS:
        program.client("log", reader)("append", "next")
    assert [outcome(stream) for stream in streams.values()] == ["Compacted", "next"]


def test_a_log_that_is_created_later_may_begin_at_any_index(place, connect):
    restore(place, "restored")
    log = connect(f"quorate+grpc://{place.grpc}").client("log", "log")
    stream = log("tail", start=0)
    first = stream.begin("next")
    log.program.client("settle")
    log("append", "first")
    assert first.result(GUARD_S)["index"] > 0
    place.kill()
    place.start("restored")
    with quorate.blocking.connect(place.url) as client:
        recreate(client.log("log"))
    assert outcome(stream) == "Deleted"
