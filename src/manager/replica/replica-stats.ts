export const createCounters = () => ({
  iterations: 0,
  stalls: 0,
  stallMs: 0,
  messagesSent: 0,
  leaderships: 0,
  /** Leadership transfers that were started, and those that ended with another leader. */
  transfers: 0,
  transfersDone: 0,
});
export type ReplicaCounters = ReturnType<typeof createCounters>;
