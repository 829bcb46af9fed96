/**
 * The limits for running commands in instances (docs/guides/services.md#run-a-command-in-an-instance). Clients, managers and workers
 * must agree on them.
 */

/**
 * The maximum bytes of input or output in one call. This limits how much data each command can
 * queue ahead of a worker's heartbeat.
 */
export const EXEC_CHUNK_BYTES = 256 << 10;
/** How long a worker holds a call that waits for output, or for room for input. */
export const EXEC_WAIT_MS = 2000;
/** A command is killed after this long without a call. That leaves time for a failover. */
export const EXEC_LEASE_MS = 15_000;
export const MAX_EXECS_PER_NODE = 16;
