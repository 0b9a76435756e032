"""Checks that clients keep their locks and other grants while Raft groups are added and removed."""
