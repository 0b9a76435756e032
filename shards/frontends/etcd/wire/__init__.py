"""Encodes and decodes etcd's messages and errors, as Protocol Buffers and as JSON, and limits what a request
may cost."""
