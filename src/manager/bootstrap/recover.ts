/**
 * If a majority of the managers is lost, `quorate recover` continues the cluster from the disk of
 * one *survivor*. `open` shows what that disk holds, and `begin` makes the survivor the only
 * manager of a new timeline (timeline.ts). On the way, the operator can *void* commands, which
 * removes them from the log (skip-bad-command.ts).
 */
import { join } from 'node:path';
import type { Entry } from '../../../raft/entry.ts';
import type { LogIndex } from '../../../raft/ids.ts';
import { RETIRED } from '../../../storage/directory.ts';
import { type DiskRejection, type Divergence, PeerStore } from '../../../storage/peer-book.ts';
import type { Storage } from '../../../storage/storage.ts';
import type { WallTime } from '../../model/time.ts';
import { formatTimeline } from '../../protocol/cluster-timeline.ts';
import type { Random } from '../../shared/random.ts';
import { hasJoined, type ManagerEntry } from '../membership/address-book.ts';
import { requireNoQuorum } from './live-cluster.ts';
import { type Replay, type ReplayFailure, readUnapplied, replayLog } from './replay.ts';
import {
  type CommandRef,
  findEffects,
  type ListedCommand,
  type RejectedCommand,
  type VoidEffects,
  voidCommands,
} from './skip-bad-command.ts';
import { copyStopped, openStopped } from './stopped-manager.ts';
import { beginTimeline, createCheckpoint } from './timeline.ts';

/** A summary of a surviving manager's disk, for the operator who decides on recovery. */
export interface Survivor {
  readonly clusterId: string;
  readonly name: string;
  /** Base URL of its API. */
  readonly api: string;
  readonly timeline: string;
  /** The last entry in the survivor's log. Later entries are lost. */
  readonly lastIndex: LogIndex;
  /**
   * The last entry that the counts include. This is `lastIndex`, unless an entry fails to apply.
   */
  readonly countedIndex: number;
  /** The numbers of unfinished tasks, finished tasks and nodes. */
  readonly tasks: number;
  readonly finished: number;
  readonly nodes: number;
  /** The other managers. Restarted on their old disks, they could revive the old timeline. */
  readonly others: readonly ManagerEntry[];
  /** Why another manager rejected this disk as an old copy, or null. */
  readonly rejection: DiskRejection | null;
  /** Set if its state differed from that of a majority. */
  readonly divergence: Divergence | null;
  /** The commands that the operator has chosen to void, in the order of the log. */
  readonly voided: readonly ListedCommand[];
  /** The commands that follow a voided command and are rejected, in whole or in part. */
  readonly rejected: readonly RejectedCommand[];
  /** The tasks whose attempts began after a voided command, and therefore end. */
  readonly released: readonly string[];
}

/** What `begin` needs to void commands. */
interface VoidPlan extends VoidEffects {
  /** The entries after the stored state: as they are, and without the voided commands. */
  readonly original: readonly Entry[];
  readonly rewritten: readonly Entry[];
}

/** A survivor's data directory, open for `quorate recover`. The caller must close it. */
export class Recovery {
  readonly survivor: Survivor;
  /** Set if a manager would stop on this log, even without the voided commands. */
  readonly failure: ReplayFailure | null;
  readonly #directory: string;
  readonly #storage: Storage;
  readonly #replay: Replay;
  /** Null if no command is to be voided. */
  readonly #plan: VoidPlan | null;

  private constructor(
    directory: string,
    storage: Storage,
    survivor: Survivor,
    replay: Replay & { readonly failure: ReplayFailure | null },
    plan: VoidPlan | null,
  ) {
    this.#directory = directory;
    this.#storage = storage;
    this.survivor = survivor;
    this.failure = replay.failure;
    this.#replay = replay;
    this.#plan = plan;
  }

  /**
   * Replays the log in memory, without the commands in `toVoid`. Changes nothing. Rejects with
   * ClusterRunningError, ConfigError, TooOldError or StorageError (if locked).
   */
  static async open(directory: string, toVoid: readonly CommandRef[] = []): Promise<Recovery> {
    const { storage, configuration, book, self } = await openStopped(directory);
    try {
      const { identity, lastIndex, applied } = storage.recovered;
      await requireNoQuorum(identity.clusterId, configuration);

      const original = await readUnapplied(storage);
      const { entries, voided } = voidCommands(original, applied.index, toVoid);
      const replay = await replayLog(storage, entries);
      const { state, failure } = replay;
      const { counts } = state;

      const [firstVoided] = voided;
      let plan: VoidPlan | null = null;
      // If the replay has failed, `begin` rejects, so no plan is needed.
      if (firstVoided !== undefined && failure === null) {
        const effects = await findEffects(storage, entries, firstVoided);
        plan = { original, rewritten: entries, ...effects };
      }

      const { rejection, divergence } = new PeerStore(directory);
      const survivor: Survivor = {
        clusterId: identity.clusterId,
        name: self.name,
        api: self.api,
        timeline: formatTimeline(book.timeline),
        lastIndex,
        countedIndex: failure === null ? lastIndex : failure.index - 1,
        tasks: counts.pending + counts.assigned + counts.running,
        finished: counts.succeeded + counts.failed + counts.cancelled,
        nodes: state.nodes.size,
        others: book.managers.filter((entry) => entry !== self && hasJoined(entry)),
        rejection,
        divergence,
        voided,
        rejected: plan?.rejected ?? [],
        released: plan?.releases.flatMap(({ items }) => items.map(({ taskId }) => taskId)) ?? [],
      };
      return new Recovery(directory, storage, survivor, replay, plan);
    } catch (error) {
      await storage.close();
      throw error;
    }
  }

  /** The subdirectory in which `begin` keeps a copy of the data; null if no command is voided. */
  get backup(): string | null {
    return this.#plan && join(this.#directory, `${RETIRED}timeline-${this.survivor.timeline}`);
  }

  /**
   * Begins a new timeline, in which this manager is the only one. Returns the timeline. Rejects
   * with the error of `failure`, if there is one.
   */
  async begin(random: Random, wallMs: WallTime): Promise<string> {
    if (this.failure !== null) throw this.failure.error;
    const plan = this.#plan;
    if (plan !== null)
      await copyStopped(this.#directory, this.#storage, plan.original, this.backup as string);

    // The checkpoint replaces the log by the replayed state, with higher counters for epochs and
    // sessions. An empty log cannot be replaced, so such a disk keeps its counters.
    const hasEntries = this.survivor.lastIndex > 0;
    const { timeline, known } = await beginTimeline(this.#storage, random, {
      ...(plan !== null && { rewritten: plan.rewritten, commands: plan.releases }),
      ...(hasEntries && { checkpoint: createCheckpoint(this.#replay, wallMs) }),
    });
    new PeerStore(this.#directory).reset(known);
    return formatTimeline(timeline);
  }

  close(): Promise<void> {
    return this.#storage.close();
  }
}
