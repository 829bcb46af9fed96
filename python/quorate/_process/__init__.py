"""The process that runs handlers: see docs/reference/handler-protocol.md and python/README.md."""
