"""Connections and their bytes: over TCP or TLS, under trio or asyncio, or within one process."""
