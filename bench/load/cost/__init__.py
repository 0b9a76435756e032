"""Measures the CPU time that calls cost a client program, compared with redis-py."""
