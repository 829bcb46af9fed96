/** What the cluster remembers about the finished tasks that it no longer has. */
export interface Removals {
  /**
   * The revision of the latest delete or purge by a user, or 0. When this changes, managers and
   * workers erase the deleted data from their files. Retention does not change it.
   */
  readonly deletedRevision: number;
  /**
   * For each scheduling queue, the revision of the newest submit with `replace` or `coalesce` that
   * has succeeded and was then removed. An older failure with the same key would be outdated.
   */
  readonly successes: readonly (readonly [queue: string, revision: number])[];
  /** `successes` may lack the tasks that were submitted up to this revision. */
  readonly incompleteUntil: number;
  /**
   * The newest tasks with a `logRetention` that users have deleted: a hash of the id, and the last
   * epoch. A worker deletes their logs, but keeps the logs of the tasks that have only expired.
   */
  readonly logs: readonly (readonly [idHash: number, lastEpoch: number])[];
}

export const NO_REMOVALS: Removals = {
  deletedRevision: 0,
  successes: [],
  incompleteUntil: 0,
  logs: [],
};

/** The removals are part of the meta record, which every write of the state stores again. */
export const MAX_DELETED_LOGS = 256;
export const MAX_SUCCESS_QUEUES = 256;

/** How many of its stored logs a worker may ask about in one call. */
export const MAX_LOGS_PER_QUESTION = 100;
