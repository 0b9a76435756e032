"""An auction. Its rules are a state machine of your own, in `auction_house.py`.

    PYTHONPATH=examples make dev ARGS="--machine auction_house"       # in another terminal
    .venv/bin/python examples/auction.py follow                       # in a third one
    .venv/bin/python examples/auction.py bid lamp ann 10
    .venv/bin/python examples/auction.py bid lamp bob 12

The leader runs the bids one at a time, so all nodes agree on the highest one, and on the moment when a lot
is sold, even if a node is lost in between.
"""

from __future__ import annotations

import argparse
import os

from auction_house import AuctionHouse

import quorate.blocking

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("follow")
    bid = commands.add_parser("bid")
    bid.add_argument("lot")
    bid.add_argument("who")
    bid.add_argument("amount", type=int)
    options = parser.parse_args()
    with quorate.blocking.connect(options.url) as client:
        house = client.machine("auction house", kind=AuctionHouse)
        if options.command == "follow":
            with house.watch() as events:
                print("the doors are open", flush=True)
                for event in events:
                    print(f"{event.key}: {event.value}", flush=True)
        elif house.call(AuctionHouse.bid, options.lot, options.who, options.amount):
            print("yours is the highest bid")
        else:
            print("somebody has bid more:", *house.ask(AuctionHouse.highest, options.lot) or ())
