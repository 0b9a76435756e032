"""Commands that check, simulate and measure, and that set up the shell."""
