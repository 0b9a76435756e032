"""Other systems to compare Quorate with: their servers and load generators."""
