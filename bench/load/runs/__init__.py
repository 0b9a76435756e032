"""``quorate bench``: loads Quorate and other systems in turn, and compares them."""
