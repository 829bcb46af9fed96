/** Settings that are part of the replicated state, so that `apply` can enforce them. */
export interface ClusterSettings {
  /** The cluster's name for display, or empty if it has no name. */
  readonly name: string;
  /** The operator's limit for the size of the state (state/usage.ts). */
  readonly maxStateBytes: number;
  /** The limit for the inputs, labels, headers and steps of unfinished tasks that are on disk. */
  readonly maxPayloadStorageBytes: number;
  /**
   * Whether an unknown volume is created when a task wants to write to it. A new timeline, as after
   * the restore of a backup, switches this off, because the state may then lack volumes that exist.
   */
  readonly autoCreateVolumes: boolean;
  /**
   * The largest state that fits into the smallest heap among the managers. Null if every heap is
   * large enough for both `maxStateBytes` and the default of that setting. Set by the leader.
   */
  readonly heapCapacityBytes: number | null;
  /**
   * The flags that the managers compare, by server id and then by name; null for a single manager.
   * Set by the leader.
   */
  readonly managerFlags: Readonly<Record<number, Readonly<Record<string, number>>>> | null;
  /** Set by the leader once a proxy has fetched the routes. */
  readonly hasProxy?: true;
}

export const DEFAULT_SETTINGS: ClusterSettings = {
  name: '',
  maxStateBytes: 2 ** 30,
  maxPayloadStorageBytes: 16 * 2 ** 30,
  autoCreateVolumes: true,
  heapCapacityBytes: null,
  managerFlags: null,
};

/** The limit in effect. */
export const getStateLimit = ({ maxStateBytes, heapCapacityBytes }: ClusterSettings): number =>
  Math.min(maxStateBytes, heapCapacityBytes ?? maxStateBytes);
