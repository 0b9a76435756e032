"""The rows of router/languages/values.json."""

import json

from tests.helpers.devprocess import ROOT

ROWS = {row["name"]: row for row in json.loads((ROOT / "router/languages/values.json").read_text())}
STORED = [name for name, row in ROWS.items() if "stored" in row]
