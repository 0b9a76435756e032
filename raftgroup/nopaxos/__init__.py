"""NOPaxos for one group. Like the Raft implementation, it is pure and synchronous.

The algorithm is that of Li and others, "Just Say NO to Paxos Overhead" (OSDI 2016). ``docs/run/nopaxos.md``
lists the differences, and ``tests/models/nopaxos.py`` has the rules that make it safe.

A place in the log is a *slot*. The leader is the protocol's only client. It numbers its proposals with
*tickets*, and submits them to the sequencer. The sequencer gives each proposal the next slot, and sends it to
all replicas. A replica logs an entry only if the entry has the next ticket. If a slot's entry is lost or has
another ticket, the leader fills the slot with a no-op, and submits the proposal again. The table shows what
the fields of each kind of message hold.

==============  ===============  ====================  ========  ===========================================
kind            index            hint                  commit    further
==============  ===============  ====================  ========  ===========================================
SUBMIT          previous ticket                        first     ``entries``; ``context``: the attempt
ORDERED         previous slot    first ticket                    the same; ``reject``: the counter is lost
GAP_REQUEST     previous slot
GAP_REPLY       previous slot    first ticket                    ``entries``, or none
COPY            previous slot    last slot             leader's  ``entries``; ``context``: no-ops + 1, or 0
LOGGED          last slot        1: tell me commits    matched   ``context`` alike; ``reject``: wants a COPY
HEARTBEAT       last slot        the receiver's match  capped    ``context``, ``clock``, ``reject`` as in Raft
TIMEOUT_NOW                      the receiver's match  capped
SUSPECT                                                          ``term`` is 0; ``reject``: it resigns
SUSPECT_REPLY                    the sender's view               ``term`` is 0; only sent to agree
VIEW_REQUEST
VIEW_REPORT     last slot        last firm slot        own       ``log_term``: the view of the last slot
FETCH           previous slot
FETCHED         previous slot                          own       ``entries``, or none if they were cut away
==============  ===============  ====================  ========  ===========================================

*First* is the slot of the empty entry with which the view begins. A SUBMIT with ``reject`` asks for
an ORDERED whose entries have no data.

A VIEW_REPORT with ``reject`` declines the role of sequencer.
"""
