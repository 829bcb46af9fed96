import type { LogIndex } from '../../../raft/ids.js';
import { UNKNOWN_CLUSTER } from '../../../raft/membership.js';
import { DEFAULT_OPTIONS } from '../../../raft/raft-types.js';
import { openLevelStorage } from '../../../storage/level-storage.js';
import { readIdentity } from '../../../storage/peek.js';
import { type DiskRejection, type Divergence, PeerStore } from '../../../storage/peer-book.js';
import type { Storage } from '../../../storage/storage.js';
import { createState } from '../../cluster/state/state.js';
import { formatTimeline } from '../../protocol/timeline.js';
import type { Random } from '../../random.js';
import { hasJoined, type ManagerEntry } from '../members/address-book.js';
import { restoreState } from '../replica/snapshots.js';
import { ConfigError } from '../shared/config.js';
import { beginTimeline, inspectRecoverable } from './timeline.js';
import { requireNoQuorum } from './live-cluster.js';

/** A summary of a surviving manager's disk, for the operator who decides on recovery. */
export interface Survivor {
  readonly clusterId: string;
  readonly name: string;
  /** Base URL of its API. */
  readonly api: string;
  readonly timeline: string;
  /** The last entry in its log. Later ones are lost. */
  readonly lastIndex: LogIndex;
  /** Counts in the applied state: unfinished tasks, finished tasks, nodes. */
  readonly tasks: number;
  readonly finished: number;
  readonly nodes: number;
  /** Must not restart on their old disks: they could form a quorum of the old timeline. */
  readonly others: readonly ManagerEntry[];
  /** Why another manager rejected this disk as an old copy, or null. */
  readonly rejection: DiskRejection | null;
  /** Set if its state differed from that of a majority. */
  readonly divergence: Divergence | null;
}

/** A survivor's data directory, open for `quorate recover`. The caller must close it. */
export class Recovery {
  readonly survivor: Survivor;
  readonly #directory: string;
  readonly #storage: Storage;

  private constructor(directory: string, storage: Storage, survivor: Survivor) {
    this.#directory = directory;
    this.#storage = storage;
    this.survivor = survivor;
  }

  /** Changes nothing. Rejects with ClusterRunningError, ConfigError or StorageError (if locked). */
  static async open(directory: string): Promise<Recovery> {
    const identity = await readIdentity(directory);
    if (identity === null)
      throw new ConfigError(
        `${directory} belongs to no cluster: give the data directory of a surviving manager`,
      );
    const { clusterId, serverId } = identity;
    const storage = await openLevelStorage({
      directory,
      clusterId,
      serverId,
      bootstrap: UNKNOWN_CLUSTER,
      maxTailBytes: DEFAULT_OPTIONS.maxTailBytes,
      randomIncarnation: () => 'none',
    });
    try {
      const inspected = inspectRecoverable(storage);
      if ('error' in inspected)
        throw new ConfigError(
          `${directory} ${inspected.error}: recover from another manager if there is one`,
        );
      const { configuration, book, self } = inspected;
      await requireNoQuorum(clusterId, configuration);
      const { tasks, nodes, counts } = await restoreState(storage, createState());
      const { rejection, divergence } = new PeerStore(directory);
      return new Recovery(directory, storage, {
        clusterId,
        name: self.name,
        api: self.api,
        timeline: formatTimeline(book.timeline),
        lastIndex: storage.recovered.lastIndex,
        tasks: tasks.size,
        finished: counts.succeeded + counts.failed + counts.cancelled,
        nodes: nodes.size,
        others: book.managers.filter((entry) => entry !== self && hasJoined(entry)),
        rejection,
        divergence,
      });
    } catch (error) {
      await storage.close();
      throw error;
    }
  }

  /** Begins a new timeline, in which this manager is the only one. Returns the timeline. */
  async begin(random: Random): Promise<string> {
    const { timeline, known } = await beginTimeline(this.#storage, random);
    new PeerStore(this.#directory).reset(known);
    return formatTimeline(timeline);
  }

  close(): Promise<void> {
    return this.#storage.close();
  }
}
