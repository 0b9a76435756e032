"""The admin endpoint: metrics, health checks and the dashboard. Commands share its verdict and its rates."""
