"""Profiles nodes and their client under load with py-spy, and attributes each sample to a step of a write."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Final

from quorate.bench.harness.launcher import CODE

SAMPLE_RATE: Final = 199
"""Samples per second of each process. py-spy pauses the process for a few hundred microseconds for each
sample."""
END_SECONDS: Final = 120.0
"""How long to wait for py-spy to write its file and exit."""
OTHER_STEP: Final = "the rest"
STEPS: Final[Mapping[str, tuple[str, ...]]] = {
    "decode and encode": (
        "primitives/wire/codec",
        "primitives/wire/records",
        "primitives/wire/integers",
        "router/wire/frames",
        "router/wire/watchframes",
        "shards/replica/messages/wire",
        "shards/replica/messages/checksum",
        "shards/replica/messages/log_record",
        "_cbor2",
        "cbor2",
        "xxhash",
        "google_crc32c",
        "_crc32c",
    ),
    "event loop": (
        "trio/",
        "outcome/",
        "shards/node/",
        "shards/frontends/native",
        "router/links/poller",
        "router/client/driver",
    ),
    "sockets": ("router/links/link", "router/wire/connection", "shards/runtime/peers/"),
    "apply": ("primitives/", "shards/replica/group/applying", "shards/replica/system/", "sortedcontainers/"),
    "consensus": ("raftgroup/", "shards/replica/group/"),
    "log write (RocksDB)": ("shards/storage/store", "rocksdict"),
    "calls": ("router/", "shards/engine/dispatch", "shards/replica/messages/", "shards/engine/watches/"),
    "rounds": ("shards/",),
    OTHER_STEP: ("bench/",),
}
"""Maps each step of a write to the path prefixes of the modules and libraries that belong to it. The first
matching step wins, so a module must be listed before its folder."""

_FRAME: Final = re.compile(r"(?P<name>.*) \((?P<place>[^()]*)\)")
_PACKAGE_PREFIX: Final = re.compile(r"(.*/)?(site-packages|quorate)/")
_MYPYC_PREFIX: Final = re.compile(r"CPy(Def|Py|Gen)_")
_SYSTEM_CALLS: Final = frozenset(
    {
        "epoll_wait",
        "epoll_pwait",
        "epoll_ctl",
        "pthread_cond_wait",
        "pthread_cond_timedwait",
        "sem_wait",
        "sem_clockwait",
        "read",
        "readv",
        "write",
        "writev",
        "send",
        "sendto",
        "sendmsg",
        "recv",
        "recvfrom",
        "recvmsg",
        "fdatasync",
        "fsync",
    }
)


class CannotProfile(RuntimeError):
    """py-spy is missing or has failed. The message gives the reason."""


def find_spy() -> str:
    """The path of py-spy. Raises CannotProfile."""
    venv_path = Path(sys.executable).with_name("py-spy")
    path = str(venv_path) if venv_path.is_file() else shutil.which("py-spy")
    if path is None:
        raise CannotProfile("py-spy is missing: make install-bench installs it")
    return path


class SpyRecorder:
    """Profiles some processes and the load generator with py-spy, starting when the warm-up ends. See
    :class:`quorate.bench.load.runs.runner.Observer`."""

    def __init__(self, files: Mapping[int, Path], loader_file: Path, seconds: float, format: str) -> None:
        """``files`` maps each process id to the path of its profile. ``format`` is ``raw`` or
        ``flamegraph``."""
        self._files: Final = dict(files)
        self._loader_file: Final = loader_file
        self._options: Final = [
            "--native",
            "--threads",
            "--duration",
            f"{max(round(seconds), 1)}",
            "--rate",
            f"{SAMPLE_RATE}",
            "--format",
            format,
        ]
        self._is_warm = False
        self._spy_processes: list[subprocess.Popen[str]] = []

    def begin(self, loader_pid: int) -> None:
        """Starts py-spy on the second call. The first call comes before the warm-up, and starts nothing."""
        if self._is_warm:
            for pid, file in {**self._files, loader_pid: self._loader_file}.items():
                command = [find_spy(), "record", "--pid", f"{pid}", "--output", str(file), *self._options]
                self._spy_processes.append(
                    subprocess.Popen(
                        command,
                        stdin=subprocess.DEVNULL,
                        stdout=subprocess.DEVNULL,
                        stderr=subprocess.PIPE,
                        text=True,
                    )
                )
        self._is_warm = True

    def end(self) -> None:
        """Does nothing, because py-spy exits by itself before the load ends."""

    def finish(self) -> None:
        """Waits until all profiles are written. Raises CannotProfile."""
        for process in self._spy_processes:
            try:
                _, errors = process.communicate(timeout=END_SECONDS)
            except subprocess.TimeoutExpired:
                raise CannotProfile("py-spy did not end") from None
            if process.returncode != 0:
                raise CannotProfile(
                    f"py-spy failed: {(errors.strip() or 'no reason given').splitlines()[-1]}"
                )

    def close(self) -> None:
        """Kills any py-spy process that is still running."""
        for process in self._spy_processes:
            if process.poll() is None:
                process.kill()
                process.communicate()


def count_steps(stacks: str, *, client: bool, compiled: Sequence[str] | None = None) -> dict[str, int]:
    """Counts the main thread's samples in each step, from the output of ``py-spy record --format raw``.

    Each stack is searched from its innermost frame outwards, and the first frame that has a step decides.
    Stacks that end in a system call are left out. ``compiled`` lists the modules that mypyc has compiled. It
    defaults to the compiled modules of this installation.
    """
    counts: Counter[str] = Counter()
    modules = tuple(compiled_modules() if compiled is None else compiled)
    for line in stacks.splitlines():
        stack, _, count = line.rpartition(" ")
        thread, *frames = stack.split(";")
        if "MainThread" in thread and not any(map(_is_system_call, frames[-3:])):
            steps = (_step_of_frame(frame, modules) for frame in reversed(frames))
            step = next(filter(None, steps), OTHER_STEP)
            # A client has no apply step. It uses the modules of that step to make calls.
            counts["calls" if client and step == "apply" else step] += int(count)
    return dict(counts)


def _is_system_call(frame: str) -> bool:
    name, _, location = frame.partition(" (")
    function = name.lstrip("_").removeprefix("libc_")
    return location.startswith(("libc", "libpthread")) and function in _SYSTEM_CALLS


@cache
def _step_of_frame(frame: str, compiled: tuple[str, ...]) -> str | None:
    """Returns the step of a stack frame. Returns None for a frame without a step, such as an interpreter
    frame; its time then counts for its caller."""
    match = _FRAME.fullmatch(frame)
    if match is None:
        return None
    location = match["place"].partition(":")[0]
    if _MYPYC_PREFIX.match(match["name"]):
        location = _module_of_function(_MYPYC_PREFIX.sub("", match["name"]), compiled)
    elif location.endswith(".py"):
        location = _PACKAGE_PREFIX.sub("", location)
    else:
        location = Path(location).name
    return next((step for step, prefixes in STEPS.items() if location.startswith(prefixes)), None)


def _module_of_function(function: str, compiled: Sequence[str]) -> str:
    """Returns the module of a function that mypyc has compiled, or an empty string. The function's C name
    begins with the shortest suffix of the module path that is unique: ``peers___queue___PeerQueue___put``."""
    parts = function.split("___")
    for length in range(len(parts) - 1, 0, -1):
        suffix = "/" + "/".join(parts[:length])
        for module in compiled:
            if f"/{module}".endswith(suffix):
                return module
    return ""


def compiled_modules() -> list[str]:
    """The compiled modules of this installation, as paths such as ``shards/engine/engine``."""
    home = CODE / "quorate"
    return [str(file.relative_to(home)).partition(".")[0] for file in home.rglob("*.so")]
