"""Code that state machines share. It runs in every replica, so it imports no handle and no event loop."""
