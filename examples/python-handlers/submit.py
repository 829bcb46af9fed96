"""Submits a task and awaits it. Install the package first: see docs/guides/python.md.

    python3 submit.py 5.1 3.5 1.4 0.2

QUORATE_MANAGERS has the addresses, separated by commas. A secured cluster also needs QUORATE_TOKEN.
"""

import sys

from quorate.client import QuorateClient

with QuorateClient() as client:
    print(client.run("classify", {"centimeters": [float(each) for each in sys.argv[1:]]})["species"])
