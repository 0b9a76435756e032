"""Analyzes the source of state machine classes that lack ``version=``, to guess which conversions an upgrade
must run.

These guesses decide what old log entries do, and such classes must behave the same at every feature level. So
this folder is frozen: do not correct or extend the guesses.
"""
