"""Commands that read and change primitives."""
