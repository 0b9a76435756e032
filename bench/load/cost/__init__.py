"""Measures the CPU time that calls cost a program, beside redis-py."""
