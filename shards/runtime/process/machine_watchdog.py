"""Limits the CPU time of users' state machines, and names the calls that it cannot interrupt.

A call checks its time at each table access. On the main thread, a signal checks it as well, which also
reaches loops, libraries and regular expressions. A call's time is the time in which it uses the CPU or waits
for it: other clients' leases run out just as fast on a node with a fraction of a core. A pause of the process
does not count, and each call gets a minimum of CPU time.

That misses a call that sleeps or waits for a socket, and a loop outside the main thread. So a thread ends a
query, or a call that only the leader runs, once it is *overdue*.

A slow call may cost its leader the group, and then its answer never commits. The client resends the call, and
each leader would be deposed in turn. So a node remembers its slow calls, and refuses their resends.

The thread also logs a call that still runs. But C code may keep the interpreter's lock, and then only
``faulthandler`` can write. It prints nothing but stacks, so each call runs below a line of code whose file
name says how to stop the state machine.
"""

from __future__ import annotations

import ctypes
import faulthandler
import math
import shlex
import signal
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from time import monotonic, thread_time
from traceback import clear_frames
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.replicated.interruption import RUNNING, WATCHDOG, Call, Interrupted, Watchdog
from quorate.primitives.types.machine.constants import Turns
from quorate.shards.logs import log

LEADER_CALL_S: Final = 0.55
"""CPU time of a call that only the leader runs. Followers begin an election after 0.5 to 1 s."""
LEADER_CALL_MIN_S: Final = 0.1
"""CPU time of such a call while interrupted calls have given its state machine a debt of ``DEBT_S``."""
OVERDUE_FACTOR: Final = 4
"""Such a call is overdue after this many times its CPU time."""
DEPOSING_S: Final = 0.25
"""A call that takes this long may contribute to an election. A node runs it twice at most."""
CALL_S: Final = 2.0
"""Time of a query, or of a call below feature level 16."""
SLOW_S: Final = 0.5
"""A longer call is slow, and adds to the debt of its class. A command always gets this much CPU time."""
DEBT_S: Final = 3.0
"""Time that a burst of slow calls shares. Locks with the default timeout outlast it."""
QUERY_MIN_S: Final = 0.05
QUERY_DEBT_MAX_S: Final = 4.0
"""Up to this debt, a query gets at least ``QUERY_MIN_S``. Above it, queries fail at once."""
RETRIED_S: Final = 60.0
"""For this long, a call that was interrupted gets only ``QUERY_MIN_S``. A busy node passes for a dead one, so
the call comes again: a client resends its query, and on PostgreSQL each takeover replays the command."""
STUCK_S: Final = 5.0
"""After this time, the log names a call."""
_TICK_S: Final = 0.025
"""CPU time between two signals."""
_PAUSE_S: Final = 0.75
"""A longer wait within one tick is a pause, and no shortage of CPU time."""
_POLL_S: Final = 0.1
"""The thread measures a call by how often it sees it. So a pause of the process counts only once."""
_DUMP_AGAIN_S: Final = 25.0
_STDERR: Final = 2
_CALLING: Final = compile("function()", "", "eval")
_TURN: Final = threading.RLock()


@contextmanager
def watching_machines(stopped: Iterable[str], *, handles_signals: bool) -> Iterator[None]:
    """Watches the calls of this task, and of those that it starts. ``stopped``: the values of
    ``--stop-machine``. ``handles_signals``: no signal raises an exception in this process."""
    Turns.lock = _TURN
    watchdog, ended = _Watchdog(stopped, handles_signals), threading.Event()
    thread = threading.Thread(target=watchdog.poll, args=(ended,), name="quorate watchdog", daemon=True)
    thread.start()
    token = WATCHDOG.set(watchdog)
    try:
        yield
    finally:
        ended.set()
        thread.join()
        WATCHDOG.reset(token)


def make_test_watchdog() -> Watchdog:
    """Returns a watchdog for a class under test. It limits only CPU time, so a debugger may stop a call."""
    return _Watchdog((), handles_signals=False, dumps=False)


class _Running(NamedTuple):
    """A call in progress."""

    call: Call
    overdue_s: float
    lock: threading.Lock
    """The watchdog's thread holds it while it raises an exception in the call."""


class _SlowCall(NamedTuple):
    """A leader's call that may have caused an election."""

    ended_s: float
    refusal: Interrupted | None
    """The error for its resends, whose traceback may show the slow line. None if it may run once more."""


class _Stopwatch:
    """Measures a call, which may take ``limit_s``, but gets at least ``least_s`` of CPU time."""

    def __init__(self, limit_s: float, least_s: float) -> None:
        self._limit_s, self._least_s = limit_s, min(least_s, limit_s)
        self._read_s, self._began_cpu_s = monotonic(), thread_time()
        self._cpu_s = self.taken_s = 0.0

    def has_taken(self, seconds: float) -> bool:
        """Whether the call has taken this long, and has had its minimum of CPU time."""
        passed_s = monotonic() - self._read_s
        if passed_s >= _TICK_S:  # Reading the CPU time takes a system call.
            used_s = thread_time() - self._began_cpu_s - self._cpu_s
            self._read_s += passed_s
            self._cpu_s += used_s
            self.taken_s += passed_s if passed_s - used_s < _PAUSE_S else used_s
        return self.taken_s >= seconds and self._cpu_s >= self._least_s

    def is_late(self) -> bool:
        return self.has_taken(self._limit_s)


class _Watchdog:
    """See ``interruption.Watchdog``."""

    def __init__(self, stopped: Iterable[str], handles_signals: bool, dumps: bool = True) -> None:
        self._thread_id: Final = threading.get_ident()
        is_main = threading.current_thread() is threading.main_thread()
        self.shares_signals = is_main and not handles_signals
        self._stopped: Final = dict(map(_name_and_revision, stopped))
        self._running: _Running | None = None
        self._debts: Final[dict[tuple[str, object], tuple[float, float]]] = {}
        """The debt, and the ``_repaid_s`` at which it was noted. A class has one for its queries, one for its
        rehearsals, and below feature level 16 one for its commands in each group. From that level on, each
        state machine has one for its commands, and one for its due calls."""
        self._interrupted: dict[tuple[str, int], float] = {}
        """By the ``_identity`` of a call: when it was interrupted."""
        self._slow: dict[object, _SlowCall] = {}
        """The leader's recent slow calls, by their ``identity``."""
        # The handlers stay, since other nodes of this process may need them. Only calls set the timers.
        self._interrupts: Final = is_main and _is_free(signal.SIGVTALRM, signal.ITIMER_VIRTUAL)
        if self._interrupts:
            signal.signal(signal.SIGVTALRM, _interrupt)
        self._dumps: Final = dumps and _is_free(signal.SIGPROF, signal.ITIMER_PROF)
        if self._dumps:
            faulthandler.register(signal.SIGPROF, _STDERR, all_threads=not is_main)

    def forbids(self, call: Call, created: int) -> bool:
        revision = self._stopped.get(call.name)
        return revision is not None and (not revision or created <= revision <= call.revision)

    def now_s(self) -> float:
        return monotonic()

    def run(self, call: Call, function: Callable[[], Any]) -> Any:
        if call.identity is not None:
            return self._run_on_leader(call, function)
        key = (call.kind, "rehearsal" if call.is_rehearsal else "query" if call.is_query else call.group)
        debt_s = self._debt_s(key, call)
        if call.is_query and debt_s > QUERY_DEBT_MAX_S:
            raise Interrupted
        if call.is_rehearsal:
            least_s = limit_s = SLOW_S  # All that a command is sure to get on every replica.
        else:
            least_s = QUERY_MIN_S if call.is_query else SLOW_S
            limit_s = min(CALL_S, max(least_s, DEBT_S - debt_s)) if call.is_limited else math.inf
        if monotonic() < self._interrupted.get(_identity(call), -math.inf) + RETRIED_S:
            limit_s = QUERY_MIN_S
        stopwatch = _Stopwatch(limit_s, least_s)
        is_plain_query = call.is_query and not call.is_rehearsal
        try:
            return self._time(call, function, stopwatch, CALL_S if is_plain_query else math.inf)
        except Interrupted:
            if limit_s > QUERY_MIN_S:
                self._note_interrupted(call)
            raise
        finally:
            if call.is_overdue:
                self._debts[key] = (debt_s + CALL_S, _repaid_s(call))
            elif call.is_limited and stopwatch.has_taken(min(SLOW_S, limit_s)):
                self._debts[key] = (debt_s + min(stopwatch.taken_s, CALL_S), _repaid_s(call))

    def _run_on_leader(self, call: Call, function: Callable[[], Any]) -> Any:
        slow, began_s = self._slow.get(call.identity), monotonic()
        if slow is not None and slow.refusal is not None and began_s < slow.ended_s + RETRIED_S:
            raise slow.refusal
        key = (call.name, "due" if call.is_due else "command")  # A client's calls must not fail timers.
        debt_s = self._debt_s(key, call)
        limit_s = LEADER_CALL_S if debt_s < DEBT_S else LEADER_CALL_MIN_S
        try:
            value = self._time(call, function, _Stopwatch(limit_s, limit_s), OVERDUE_FACTOR * limit_s)
        except Interrupted as interruption:
            clear_frames(interruption.__traceback__)  # Their variables may be large.
            self._note_slow(call, interruption)
            if limit_s == LEADER_CALL_S:  # Otherwise the debt could keep ordinary calls failing for ever.
                self._debts[key] = (debt_s + min(monotonic() - began_s, CALL_S), _repaid_s(call))
            raise
        if monotonic() - began_s >= DEPOSING_S:
            self._note_slow(call, None if slow is None else Interrupted())
        return value

    def _debt_s(self, key: tuple[str, object], call: Call) -> float:
        noted = self._debts.get(key)
        return 0.0 if noted is None else max(0.0, noted[0] - max(0.0, _repaid_s(call) - noted[1]))

    def _time(self, call: Call, function: Callable[[], Any], stopwatch: _Stopwatch, overdue_s: float) -> Any:
        """Calls ``function``. Raises :class:`Interrupted` if it took too long, however it ended."""
        call.is_late = stopwatch.is_late
        value: Any = None
        running = _Running(call, overdue_s, threading.Lock())
        token, self._running = RUNNING.set(call), running
        try:
            self._set_timers(_TICK_S if call.is_limited else 0, STUCK_S)
            try:
                value = _unshielded(call, function)
            finally:
                if call.is_overdue:
                    _take_pending(running)
        except BaseException as error:
            if isinstance(error, InvariantViolation) or not (call.is_overdue or call.is_late()):
                raise
            if isinstance(error, Interrupted):
                call.interruption = call.interruption or error
        finally:
            RUNNING.reset(token)
            self._running = None
            self._set_timers(0, 0)
        if call.is_overdue or call.is_late():
            raise call.interruption or Interrupted()
        return value

    def _note_slow(self, call: Call, refusal: Interrupted | None) -> None:
        now_s = monotonic()
        self._slow = {key: noted for key, noted in self._slow.items() if now_s < noted.ended_s + RETRIED_S}
        self._slow[call.identity] = _SlowCall(now_s, refusal)

    def _note_interrupted(self, call: Call) -> None:
        now_s = monotonic()
        self._interrupted = {key: at_s for key, at_s in self._interrupted.items() if now_s < at_s + RETRIED_S}
        self._interrupted[_identity(call)] = now_s

    def _set_timers(self, interrupt_s: float, dump_s: float) -> None:
        if self._interrupts:
            signal.setitimer(signal.ITIMER_VIRTUAL, interrupt_s)
        if self._dumps:
            signal.setitimer(signal.ITIMER_PROF, dump_s, _DUMP_AGAIN_S if dump_s else 0)

    def poll(self, ended: threading.Event) -> None:
        """Ends overdue calls, and logs each call that runs for ``STUCK_S``. Runs in its own thread."""
        seen: _Running | None = None
        polls = 0
        while not ended.wait(_POLL_S):
            running = self._running
            seen, polls = running, polls + 1 if running is seen else 0
            if running is None:
                continue
            if polls == round(STUCK_S / _POLL_S):
                log.error(_advice(running.call))
            if running.call.is_overdue:  # Since the last poll, so the call enters the host's code no more.
                self._raise_in(running)
            running.call.is_overdue = polls * _POLL_S >= running.overdue_s

    def _raise_in(self, running: _Running) -> None:
        """Interrupts a call from the watchdog's thread. Only the signal also ends a system call."""
        if self._interrupts:
            signal.pthread_kill(self._thread_id, signal.SIGVTALRM)
        elif running.lock.acquire(blocking=False):
            if not running.call.is_shielded:
                ctypes.pythonapi.PyThreadState_SetAsyncExc(
                    ctypes.c_ulong(self._thread_id), ctypes.py_object(Interrupted)
                )
            running.lock.release()


def _take_pending(running: _Running) -> None:
    """Raises the exception that the watchdog's thread may just be sending to a call that has ended. Python
    raises it when it next enters a function, which would otherwise be one of the engine."""
    running.lock.acquire()
    running.call.check()


def _unshielded(call: Call, function: Callable[[], Any]) -> Any:
    """Calls ``function`` below a frame whose file name is the advice for stopping it.

    No plainer way prints the advice while C code keeps the interpreter's lock: no thread and no signal
    handler of Python runs then, and ``faulthandler`` takes no text. Logging before each call would flood the
    log. ``replace`` is a documented method, and quicker than compiling the line under each name.
    """
    code = _CALLING.replace(co_filename=f"<{_advice(call)}>")
    try:
        call.is_shielded = False
        return eval(code, {"function": function})
    finally:
        call.is_shielded = True


def _identity(call: Call) -> tuple[str, int]:
    return call.name, call.revision if call.query is None else call.query


def _advice(call: Call) -> str:
    flag = shlex.quote(f"{call.name}@{call.revision}")
    what = "query" if call.is_query else "call"
    return f"a {what} of the class {call.kind} runs; if it never ends, restart with --stop-machine {flag}"


def _repaid_s(call: Call) -> float:
    """The clock by which debts shrink. For commands it is the log's, so a replica that catches up sees no
    burst. For queries it runs at half speed, so slow ones get a third of the node's time. A leader's
    interrupted calls get less, since each may cause an election."""
    if call.identity is not None:
        return monotonic() / 4
    return monotonic() / 2 if call.is_query else call.log_time_ms / 1000


def _interrupt(*_: object) -> None:
    call = RUNNING.get()
    if call is not None:
        signal.setitimer(signal.ITIMER_VIRTUAL, _TICK_S)
        call.check()


def _is_free(number: int, timer: int) -> bool:
    """Whether no other part of the program, such as a profiler, uses this signal or its timer."""
    is_unhandled = signal.getsignal(number) in (signal.SIG_DFL, signal.SIG_IGN, _interrupt)
    return is_unhandled and not any(signal.getitimer(timer))


def _name_and_revision(text: str) -> tuple[str, int]:
    name, _, revision = text.rpartition("@")
    return (name, int(revision)) if name and revision.isdecimal() else (text, 0)
