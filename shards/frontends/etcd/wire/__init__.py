"""etcd's messages and refusals, as Protocol Buffers and as JSON, and what a request may cost."""
