"""Measures Quorate and other systems under load."""
