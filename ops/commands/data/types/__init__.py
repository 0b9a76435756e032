"""One group of commands for each type of primitive."""
