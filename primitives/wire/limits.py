"""Limits on everything that clients and peers can make a node store or keep in memory."""

from __future__ import annotations

from typing import Final

NAME_BYTES_MAX: Final = 512
KEY_BYTES_MAX: Final = 1024
ENCODED_KEY_BYTES_MAX: Final = KEY_BYTES_MAX + 1
"""The maximum size of a key, including its type byte."""
VALUE_BYTES_MAX: Final = 1 << 20
"""The maximum total size of the values in one command."""
REQUEST_BYTES_MAX: Final = 3 << 19
"""The maximum body size of a transaction, and of a command for an etcd key space. Such a body holds keys as
well as values."""
VALUE_DEPTH_MAX: Final = 16
INT_MIN: Final = -(1 << 63)
INT_MAX: Final = (1 << 63) - 1

ARGUMENT_BYTES_MAX: Final = 16 * 1024
"""The maximum size of the encoded arguments of one request, without values."""
ENVELOPE_BYTES_MAX: Final = 64 * 1024
"""The maximum size of the CBOR part of a frame, which the server decodes."""
CLIENT_FRAME_BYTES_MAX: Final = REQUEST_BYTES_MAX + ENVELOPE_BYTES_MAX
BODY_BYTES_MAX: Final = CLIENT_FRAME_BYTES_MAX - 2 * ARGUMENT_BYTES_MAX
"""The largest request body that fits into a client's frame, whatever the size of its arguments."""
NODE_FRAME_BYTES_MAX: Final = 2 * REQUEST_BYTES_MAX + ENVELOPE_BYTES_MAX
"""The maximum size of a frame that a node sends to a client. It exceeds the limit for clients, because an
event may carry both a new and a previous value."""
SHARED_FRAME_BYTES_MAX: Final = VALUE_BYTES_MAX + ENVELOPE_BYTES_MAX
"""The maximum size of a frame that holds several requests or answers."""
PEER_FRAME_BYTES_MAX: Final = 8 << 20
UNAUTHENTICATED_FRAME_BYTES_MAX: Final = 4 * 1024
KEEPALIVE_LEASES_MAX: Final = 1000
"""The maximum number of leases in one keepalive."""

BATCH_COMMANDS_MAX: Final = 64
"""The maximum number of commands in one batch."""
BATCH_ANSWER_BYTES_MAX: Final = 32 * 1024
"""Once the answers of a batch exceed this size, its remaining commands are refused, so that the answers fit
into a frame."""

ROWS_PER_COMMAND_MAX: Final = 1000
ANSWERS_STORED_MAX: Final = 32_768
"""The maximum number of unacknowledged answers that a group stores for one session in one slot."""
SESSIONS_PER_GROUP_MAX: Final = 100_000
LARGE_BYTES: Final = 8 * 1024
"""A command of at least this size counts as large: a busy leader lets small commands overtake it, and its
client waits longer for the answer."""
PAGE_ROWS_MAX: Final = 1000
PAGE_BYTES_MAX: Final = 256 * 1024
"""A page ends at this size or at ``PAGE_ROWS_MAX`` rows, whichever comes first."""
PARTITIONS_DEFAULT: Final = 16
PARTITIONS_MAX: Final = 1024
TTL_MS_MAX: Final = 1 << 42
"""The maximum time to live, about 139 years."""
SESSION_TIMEOUT_MS_MIN: Final = 500
SESSION_TIMEOUT_MS_MAX: Final = 3_600_000
ELECTION_MS: Final = 500
"""The default election timeout, which is also the minimum."""
ELECTION_MS_MAX: Final = 10_000
IDLE_CHECK_INTERVAL_MS: Final = 30_000
"""How often a group checks whether a lock, read-write lock or election is in use."""
LOCK_IDLE_MS: Final = 30_000
"""How long an unused lock or read-write lock is kept after the check that found it idle."""

HISTORY_EVENTS_MAX: Final = 65_536
"""The approximate maximum number of events in a partition's history."""
HISTORY_BYTES_MAX: Final = 16 << 20
"""The maximum total size of the events in a partition's history, including keys and values."""
HISTORY_AGE_MS: Final = 900_000
"""How long an event stays in the history, in log time, unless ``HISTORY_EVENTS_MAX`` or ``HISTORY_BYTES_MAX``
removes it earlier."""
WATCH_CREDIT_MAX: Final = 1 << 40
"""The largest flow-control credit, in bytes of events, that a client may give a node for a watch."""
PUT_MANY_MAX: Final = 160
"""The maximum number of entries that one command may set. Setting an entry touches up to six rows, in the
case that it replaces an expired entry whose row is still stored. The rows of the whole command must not
exceed ``ROWS_PER_COMMAND_MAX``."""
