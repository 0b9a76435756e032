"""The dashboard: a web page of every node that shows the cluster, and its data."""
