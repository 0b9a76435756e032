"""Commands for certificates, users and their rights."""
