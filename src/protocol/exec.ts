/* The limits of commands in instances (docs/guides/exec.md), on which all three sides agree. */

/** The most bytes of input or output in one call. A heartbeat waits behind no more per command. */
export const EXEC_CHUNK_BYTES = 256 << 10;
/** How long a worker holds a call that waits for output, or for room for input. */
export const EXEC_WAIT_MS = 2000;
/** A command is killed after this long without a call. That leaves time for a failover. */
export const EXEC_LEASE_MS = 15_000;
export const MAX_EXECS_PER_NODE = 16;
