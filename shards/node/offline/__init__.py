"""Tools that change a node's store while no cluster runs. ``recovering.py`` recovers a cluster that has
permanently lost its quorum. ``restoring.py`` restores a cluster from a backup."""
