"""The types that hand-written scenarios must use. Later types are covered by their workloads, and by the
tests that read ``OPERATIONS``."""

from __future__ import annotations

from typing import Final

from quorate.primitives.host.requests import NAMES
from quorate.primitives.types.etcd.machine import EtcdMachine
from quorate.primitives.wire.records import Type

CORE_TYPES: Final = {name for number, name in NAMES.items() if Type.SYSTEM < number <= EtcdMachine.TYPE}
