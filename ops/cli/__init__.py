"""Code that all commands share: parsing, help, output, exit codes. ``app.py`` lists the commands."""
