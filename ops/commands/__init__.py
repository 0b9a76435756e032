"""The commands of ``quorate``: one folder for each section of ``quorate --help``."""
