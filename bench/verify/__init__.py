"""Checks that Quorate is correct: simulators, faults on real processes, workloads and the checker."""
