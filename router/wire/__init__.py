"""The client protocol without input or output: its frames, and the state of one connection."""
