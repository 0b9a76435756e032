"""What handles share. It runs in the client."""
