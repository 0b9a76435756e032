"""gRPC without input or output: HTTP/2 as far as a gRPC server needs it. Only nodes that serve gRPC load it.

- ``connection.py``: the server's end of a connection
- ``headers.py``: header blocks (HPACK); ``requests.py``: parses a request's headers
- ``compression.py``: inflates messages
- ``status.py``: how calls end
"""
