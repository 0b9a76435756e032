"""``python -m quorate`` is the command line."""

from quorate.ops.cli.main import main

if __name__ == "__main__":
    main()
