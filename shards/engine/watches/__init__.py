"""Sends events to the clients that watch. ``node_watches.py`` accepts and ends watches. ``group_watches.py``
streams the events of one replica, and explains how."""
