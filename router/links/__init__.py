"""Byte-stream connections: over TCP or TLS, under trio or asyncio, or within one process."""
