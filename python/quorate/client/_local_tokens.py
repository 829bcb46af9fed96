"""On macOS and Windows, a manager without tokens serves only callers who can read a file of its user.

src/shared/local-tokens.ts has the same rules, and their reasons.
"""

from __future__ import annotations

import re
import socket
import sys
from pathlib import Path


def find_local_headers(sock: socket.socket) -> dict[str, str]:
    """Returns the header with the token of the port to which the socket is connected, if it has one."""
    if sys.platform == "linux":
        return {}

    try:
        address, port = sock.getpeername()[:2]
        host = address.replace("::ffff:", "").replace(":", "_")
        content = (Path.home() / ".quorate" / "tokens" / f"{host}-{port}").read_bytes()
    except (OSError, RuntimeError):
        # RuntimeError means that the user has no home directory.
        return {}

    token = re.match(rb"\w+", content)
    return {"x-quorate-local-token": token[0].decode()} if token else {}
