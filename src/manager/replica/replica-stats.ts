/** What a replica has done since the process started. */
export const createCounters = () => ({
  /** Iterations of the replica's loop. */
  iterations: 0,
  /** How often the event loop was blocked for several ticks, and for how long in total. */
  stalls: 0,
  stallMs: 0,
  messagesSent: 0,
  /** How often this manager has become the leader. */
  leaderships: 0,
  /** Leadership transfers that were started, and those that ended with another leader. */
  transfers: 0,
  transfersDone: 0,
});
export type ReplicaCounters = ReturnType<typeof createCounters>;
