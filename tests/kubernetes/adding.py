"""A program for a pod: adds 3 to a counter through the proxy, in plain gRPC and without Quorate's code."""

import os
import socket

from h2.connection import H2Connection

NAME = b"order numbers"
TARGET = b"\x12%c%b" % (len(NAME), NAME)
REQUEST = b"\x0a%c%b\x10\x03" % (len(TARGET), TARGET)  # A CounterServiceAddRequest.

address, connection, answer = os.environ["QUORATE_PROXY"], H2Connection(), {}
headers = {
    ":method": "POST",
    ":scheme": "http",
    ":authority": address,
    ":path": "/quorate.v1.CounterService/Add",
    "content-type": "application/grpc",
    "te": "trailers",
    "authorization": f"Bearer {os.environ['QUORATE_PROXY_SECRET']}",
}
connection.initiate_connection()
connection.send_headers(1, headers.items())
connection.send_data(1, len(REQUEST).to_bytes(5) + REQUEST, end_stream=True)
with socket.create_connection(address.split(":")) as proxy:
    while b"grpc-status" not in answer:
        proxy.sendall(connection.data_to_send())
        data = proxy.recv(4096)
        assert data, "the proxy has closed the connection"
        for event in connection.receive_data(data):
            answer.update(getattr(event, "headers", ()))
assert answer[b"grpc-status"] == b"0", answer
