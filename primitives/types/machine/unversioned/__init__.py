"""Reads the source of state machines whose classes lack ``version=``, and guesses what they mean.

These guesses decide what old log entries do, and such classes keep their results at every feature level. So
this folder is frozen: neither correct nor extend them.
"""
