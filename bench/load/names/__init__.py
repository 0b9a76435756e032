"""The memory of a node whose clients use ever new names."""
