"""Runs users' state machines: a call runs once, on the leader, and the log has only its effects.

Theory of operation
-------------------

A client sends a call as it sends any command. Before the leader logs it, the leader runs the user's code
against a *draft* of the state machine: the applied rows, overlaid with the effects that are not applied yet.
The leader then logs the command with the call's effects in place of its arguments: the answer, the changed
rows, and the timers, events and holds. Replicas run no user code, so user code cannot make them diverge.

**Safety rests on one check.** A state machine has a *stamp*, which is a hash of all effects that have changed
it. The effects of a call record three preconditions: the stamp before the call, the calling session, and the
sessions that the call saw alive. If a replica finds that a precondition no longer holds, the effects are
*stale*. The replica answers OUT_OF_ORDER and consumes no sequence number, so the client resends the call. It
gives the same answer to a call that was logged without effects.

Everything else on the leader is a prediction, which only serves to make this check pass. For example, Ann's
call is logged on top of Bob's, and Bob's session expires first. The group refuses his call, so hers names a
stamp that the state machine never gets. The leader notices that, waits until its other effects are applied,
and runs her resent call on the applied rows. So the code of a call may run again, but its effects count once.

Replicas cannot run a timer or ``session_ended`` either. They store it as a *due call*. The leader runs it,
and its effects remove it.

- ``records.py``: the format of effects in the log. Start reading here.
- ``applying.py``, ``due.py``: what every replica does
- ``runner.py``, ``drafts.py``, ``calling.py``: what only the leader does
"""
