"""Code that handles share. It runs in the client."""
