"""The port for operators: metrics, health checks, and the log of slow calls."""
