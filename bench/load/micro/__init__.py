"""What single steps of a command cost, without network, disk and consensus."""
