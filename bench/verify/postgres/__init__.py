"""Real PostgreSQL servers on loopback, and Quorate's processes on them, for tests and measurements."""
