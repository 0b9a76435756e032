"""``python -m quorate`` is the command line."""

from quorate import _server

try:
    _server.require_server("the command line")
except ModuleNotFoundError as error:
    raise SystemExit(f"quorate: {error}") from None

from quorate.ops.cli.main import main

if __name__ == "__main__":
    main()
