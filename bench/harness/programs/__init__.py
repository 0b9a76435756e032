"""What the programs of the laboratory share: their command lines, how they end, and their reports."""
