import type { WorkerHeartbeat } from '../../protocol/worker-messages.js';
import { type LogIndex, NO_SERVER, type ServerId } from '../../../raft/ids.js';
import type { RaftStatus } from '../../../raft/index.js';
import type { Storage } from '../../../storage/storage.js';
import { type Clock, sleep } from '../../clock.js';
import type { InputReader } from '../../model/model.js';
import type { Command, Outcome } from '../../model/command.js';
import type { ClusterState, RecordLookup } from '../../cluster/state/state.js';
import { storedBytes, unexpandedBytes } from '../../cluster/state/usage.js';
import type { QuorateError } from '../../protocol/errors.js';
import type { ManagerEntry } from '../members/address-book.js';
import type { Members } from '../members/members.js';
import type { ManagerVersion } from '../members/versions.js';
import type { ClusterTime, WallTime } from '../../model/time.js';
import type { ManagerConfig } from '../shared/config.js';
import { type DiskSpace, isAtLeast } from '../shared/disk-space.js';
import type { Leadership } from '../leadership/leadership.js';
import type { LeaderCounts } from '../leadership/leader-counts.js';
import { Loop, type ReplicaOptions } from './loop.js';
import type { ProposalClass } from './proposals.js';
import type { LeaderChanges } from './leader-changes.js';
import type { Membership } from './membership.js';
import { bootstrappingError, nearlyFullError, noDiskSpaceError } from './errors.js';
import { type ReplicaStats, collectStats } from './replica-stats.js';
import type { PeerTransport } from '../peers/transport.js';
import type { Verifier } from './verifier.js';
import type { Waiters } from './waiters.js';
import type { WorkClass, WorkQueue } from '../shared/work-queue.js';
import { WritePacer } from './write-pacer.js';
import { getRule } from '../../cluster/commands/table.js';

const STOP_WAIT_MS = 1000;

/** The bytes stored for the workflows, arrays and runs of schedules that the commands start. */
function getExpansionBytes({ schedules }: ClusterState, commands: readonly Command[]): number {
  let bytes = 0;
  for (const command of commands) {
    const spec =
      command.type === 'submit' && command.task.kind === 'workflow'
        ? command.task
        : command.type === 'triggerSchedule' && schedules.get(command.id)?.task;
    if (spec) bytes += storedBytes(spec);
  }
  return bytes;
}

/** One manager's copy of the cluster state: the facade of `Loop` for the rest of the manager. */
export class Replica {
  readonly config: ManagerConfig;
  readonly #storage: Storage;
  readonly #transport: PeerTransport;
  readonly #clock: Clock;
  readonly #loop: Loop;
  #stopped: Promise<void> | null = null;
  readonly #pacer: WritePacer;

  constructor(options: ReplicaOptions) {
    this.#pacer = new WritePacer(options.clock);
    this.config = options.config;
    this.#storage = options.storage;
    this.#transport = options.transport;
    this.#clock = options.clock;
    this.#loop = new Loop(options);
  }

  /** Loads the state and connects to the other managers. Rejects if the data is unusable. */
  async start(): Promise<void> {
    const loop = this.#loop;
    if (loop.phase !== 'new') throw new Error('this replica was started before; make a new one');
    await loop.machine.restore();
    loop.start();
    await this.#transport.start(loop.transportEvents);
    loop.ticker.start();
    const { voters } = this.#storage.recovered.base.configuration;
    // The only voter need not wait for an election timeout.
    if (voters.length === 1 && voters[0] === this.config.serverId) loop.step({ type: 'campaign' });
    loop.wake();
  }

  /** All work for workers and clients takes its turn here. */
  get work(): WorkQueue {
    return this.#loop.work;
  }

  get waiters(): Waiters {
    return this.#loop.waiters;
  }

  /** Callers may only read from it. */
  get storagePort(): Storage {
    return this.#storage;
  }

  get state(): ClusterState {
    return this.#loop.machine.state;
  }

  /** Looks up persisted finished tasks. `findTask` also finds those that are not written yet. */
  get finished(): RecordLookup {
    return this.#loop.machine.finished;
  }

  /** Reads the input of a task in `state`. Throws a QuorateError if this manager cannot now. */
  get readInput(): InputReader {
    return this.#loop.readInput;
  }

  /** Null unless this manager leads and has applied all entries of earlier terms. */
  get leadership(): Leadership | null {
    return this.#loop.role.leadership;
  }

  /** Renews the leases of workers that are connected here. Without a leader no lease expires. */
  routeHeartbeats(heartbeats: readonly WorkerHeartbeat[]): void {
    this.#loop.role.routeHeartbeats(heartbeats, this.#loop.leaderId);
  }

  /** The damage and the last index to restore during a repair. Null if the log is complete. */
  get repair(): { readonly until: LogIndex; readonly damage: string } | null {
    if (!this.#loop.isRepairing) return null;
    return {
      until: this.#loop.core.status().repairUntil,
      damage: this.#storage.recovered.damage ?? 'acknowledged entries are missing',
    };
  }

  /** Whether a snapshot is replacing the state, so memory and disk may differ. `read` waits. */
  get isReplacing(): boolean {
    return this.#loop.machine.replacing !== null;
  }

  /** Unix time in milliseconds by the majority's clocks, as the local one may be wrong. */
  dateMs(): WallTime {
    return this.#loop.monitor.dateMs();
  }

  /** The current cluster time. Use it for ages: `state.nowMs` only advances with the log. */
  clusterMs(): ClusterTime {
    return this.#loop.role.clusterMs();
  }

  /** The free space of the data directory's disk; null if it is not known. */
  get disk(): DiskSpace | null {
    return this.#loop.monitor.disk();
  }

  get isLeader(): boolean {
    return this.#loop.isLeader;
  }

  /** Counts over all leaderships of this process. */
  get leaderCounts(): LeaderCounts {
    return this.#loop.role.counts;
  }

  /** How far this clock is ahead of most managers'. Null if theirs disagree or are unknown. */
  get clockOffsetMs(): number | null {
    return this.#loop.monitor.clockOffsetMs;
  }

  /** Returns 0 if no leader is known. */
  get leaderId(): ServerId {
    return this.#loop.leaderId;
  }

  get leader(): ManagerEntry | null {
    return this.#loop.leader;
  }

  get leaderChanges(): LeaderChanges['counts'] {
    return this.#loop.leaderChanges.counts;
  }

  get members(): Members {
    return this.#loop.members;
  }

  /** Changes the membership. Works on the leader only. */
  get membership(): Membership {
    return this.#loop.membership;
  }

  get verifier(): Verifier {
    return this.#loop.verifier;
  }

  /** Whether it has stopped serving for good, also because it has diverged. */
  get isStopping(): boolean {
    const { phase } = this.#loop;
    return phase !== 'new' && phase !== 'running';
  }

  /** Whether it leads, has caught up, and has not stalled long enough for another election. */
  get leadershipConfirmed(): boolean {
    const { tickMs, electionTicks } = this.config.timing;
    return (
      this.#loop.role.leadership !== null &&
      this.#clock.nowMs() - this.#loop.ticker.lastTickAt < tickMs * electionTicks
    );
  }

  /** The newest cluster version that each manager knows. */
  get versionsKnown(): readonly ManagerVersion[] {
    return this.#loop.role.versionsKnown;
  }

  status(): RaftStatus {
    const status = this.#loop.core.status();
    // The core has stood still since then, in whatever role it had.
    return this.verifier.divergence === null
      ? status
      : { ...status, role: 'follower', leader: NO_SERVER, progress: [] };
  }

  get stats(): ReplicaStats {
    const loop = this.#loop;
    return collectStats(loop.counters, {
      storage: loop.groupCommit.stats,
      proposals: loop.proposals,
      reads: loop.reads,
      snapshots: loop.snapshots.stats,
      machine: loop.machine,
      waiters: loop.waiters.finished.size,
      leadership: loop.role.leadership,
    });
  }

  /**
   * Resolves with one outcome for each command, in order, when they are applied here. `bytes` is
   * their approximate size as JSON. Rejects with a QuorateError: after noLeader, notBootstrapped,
   * overloaded, storageNearlyFull and shuttingDown the commands had no effect; after outcomeUnknown
   * they may have one.
   */
  propose(
    commands: readonly Command[],
    bytes: number,
    kind: ProposalClass = 'client',
  ): Promise<Outcome[]> {
    const { minVoters } = this.members.book;
    if (minVoters > 0) return Promise.reject(bootstrappingError(minVoters));
    const grows = kind === 'client' && commands.some((command) => getRule(command).grows);
    const expansion = grows ? getExpansionBytes(this.state, commands) : 0;
    const send = (): Promise<Outcome[]> => {
      const error = grows ? this.#checkDisks(expansion) : null;
      return error === null ? this.#loop.propose(commands, bytes, kind) : Promise.reject(error);
    };
    const paced = grows ? this.#checkDisks(expansion) === null : commands[0]?.type === 'cancel';
    const { writeRate } = this.#loop.monitor;
    return (
      (paced ? this.#pacer.admit(Math.max(bytes, expansion), writeRate)?.then(send) : null) ??
      send()
    );
  }

  /** Nothing stops an accepted array from expanding, so all of it must fit. */
  #checkDisks(expansionBytes: number): QuorateError | null {
    if (this.disksNearlyFull) return nearlyFullError();
    if (expansionBytes === 0) return null;
    const capacityBytes = this.#loop.monitor.capacityBytes - unexpandedBytes(this.state);
    return expansionBytes > capacityBytes ? noDiskSpaceError(expansionBytes, capacityBytes) : null;
  }

  /** Whether the cluster rejects submits for lack of disk space. */
  get disksNearlyFull(): boolean {
    const { monitor } = this.#loop;
    // A leader cannot fall behind, so its own disk always counts.
    return isAtLeast(monitor.diskLevel, 'short') || (this.isLeader && monitor.isDiskAt('out'));
  }

  /** Whether this manager has stopped following the leader for lack of disk space. */
  get isStalledByDisk(): boolean {
    return !this.isLeader && (this.#loop.monitor.dropsEntries || this.#loop.snapshots.tooLarge);
  }

  /** A linearizable read barrier: resolves when all earlier commits are applied here. */
  async read(workClass: WorkClass = 'request'): Promise<void> {
    do {
      if (this.#loop.phase !== 'running') throw this.#loop.notRunning();
      const granted = this.#loop.reads.add(this.#clock.nowMs());
      this.#loop.wake();
      await granted;
      // One round serves any number of readers, which must not all continue at once.
      await this.work.yield(workClass);
    } while (this.isReplacing);
  }

  /** The last index a manager synced and applied while able to vote. Reported once a second. */
  getReadyIndex(server: ServerId): number {
    return server === this.config.serverId
      ? this.#loop.readyIndex
      : this.#loop.monitor.machines.getReadyIndex(server);
  }

  /** Proposes an entry without commands. `getReadyIndex` shows whether it arrived. */
  appendEmptyEntry(): void {
    this.#loop.propose([], 0, 'internal').catch(() => undefined);
  }

  /** Resolves when a new write is synced. Never settles if the disk hangs or fails. */
  syncDisk(): Promise<void> {
    const synced = this.#loop.groupCommit.forceWrite();
    this.#loop.wake();
    return synced;
  }

  /** Resolves when everything applied so far is in the persisted state. */
  flush(): Promise<void> {
    if (this.#loop.phase !== 'running') return Promise.reject(this.#loop.notRunning());
    const loop = this.#loop;
    const written = loop.machine.writer.wait();
    loop.wake();
    return written;
  }

  /**
   * Hands leadership over before a shutdown, if this manager leads. Resolves with whether it no
   * longer leads: after a round trip or two, at most after two election timeouts. Keeps serving
   * meanwhile: writes wait, and are then rejected with noLeader.
   */
  async handOver(): Promise<boolean> {
    if (this.#loop.phase !== 'running' || !this.#loop.isLeader) return true;
    return this.#loop.handOver('shutdown');
  }

  /** Hands leadership to the manager `to`. Resolves with whether that succeeded. */
  async transferTo(to: ServerId): Promise<boolean> {
    if (to === this.config.serverId) return this.isLeader;
    return (
      this.#loop.phase === 'running' && this.#loop.isLeader && this.#loop.handOver('transfer', to)
    );
  }

  /** Hands leadership over, waits up to a second for commits, persists the state and closes. */
  stop(): Promise<void> {
    this.#stopped ??= this.#shutDown();
    return this.#stopped;
  }

  noLeader(): QuorateError {
    return this.#loop.noLeader();
  }

  async #shutDown(): Promise<void> {
    const loop = this.#loop;
    await this.handOver();
    if (loop.phase === 'running') {
      loop.stopAccepting();
      await this.#drain();
    }
    await loop.close();
    await this.#storage.close();
  }

  /** Waits briefly for commits, then persists the state so that a restart replays no log. */
  async #drain(): Promise<void> {
    const clock = this.#clock;
    const loop = this.#loop;
    const deadline = clock.nowMs() + STOP_WAIT_MS;
    while (
      loop.alive &&
      loop.proposals.batchesInFlight > 0 &&
      loop.isLeader &&
      clock.nowMs() < deadline
    )
      await sleep(clock, 5);
    loop.machine.writer.writeSoon();
    while (
      loop.alive &&
      (loop.groupCommit.busy || !loop.machine.writer.clean) &&
      clock.nowMs() < deadline
    ) {
      loop.wake();
      // A real pause, because the iteration that starts the write needs the event loop.
      await sleep(clock, 1);
    }
  }
}
