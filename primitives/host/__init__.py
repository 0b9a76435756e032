"""Runs the state machines of a group: sessions, deduplication, tables, timers and history."""
