"""The dashboard: a web page, served by every node, that shows the whole cluster. This package also collects
its data."""
