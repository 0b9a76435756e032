"""Texts that no client may send as a token, or show."""

from typing import Final

SECRET: Final = "s3cret" * 5 + "ab"
WELL_FORMED: Final = f"quorate_abcdefghijkm_{SECRET}"
MALFORMED: Final = {
    "blank": " \n",
    "two lines": f"{WELL_FORMED}\n{WELL_FORMED}\n",
    "two without a gap": WELL_FORMED * 2,
    "comment": f"{WELL_FORMED} # billing",
    "quoted": f'"{WELL_FORMED}"',
    "not ASCII": f"{WELL_FORMED}é",
    "only the secret": SECRET,
    "too long": WELL_FORMED + "a" * 200,
}
