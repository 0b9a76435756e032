"""Sends change events to clients that have opened watches. ``node_watches.py`` accepts and ends watches.
``group_watches.py`` streams the events of one replica, and explains how."""
