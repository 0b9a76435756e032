"""The cost of single steps of a command, without network, disk and consensus."""
