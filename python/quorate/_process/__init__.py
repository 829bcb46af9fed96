"""The side of a process in docs/reference/handler-protocol.md. python/README.md has a map."""
