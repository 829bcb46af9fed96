/*
 * Verifies that the replicas have the same state. Suppose that faulty memory changes a task on
 * manager m3. The manager's log is sound, so Raft notices nothing, and m3 serves a wrong state.
 *
 * 1. A `verify` entry in the log names a revision. Each manager writes its state at exactly that
 *    revision.
 * 2. Each manager hashes a snapshot of that state in the background (digest.ts), while `apply`
 *    continues.
 * 3. The managers exchange their digests outside the log, and each manager compares them.
 *
 * The comparison has three possible results for a manager:
 *
 * - If a majority of the voters has the same digest as this manager, its state is confirmed.
 * - If a majority of the voters agrees on another digest, this manager has *diverged*, and leaves
 *   service permanently.
 * - If the digests differ and none has a majority, all managers keep serving, and an alert asks a
 *   person to look into it.
 *
 * Each manager judges only itself, so no manager has to trust the leader, which can diverge too. A
 * majority needs at least two digests, and the digests of learners decide nothing. The verifier
 * does not repair anything.
 *
 * The digest leaves out the event log, which each manager trims by its own limits, and whatever
 * exists only in memory. If a leader has copied a wrong state to a majority in snapshots, it is the
 * manager with the right state that leaves service. That manager's database is kept.
 *
 * Source: CockroachDB's consistency checker. Reasons: docs/decisions/cluster.md#the-state-digest.
 */

import type { LogIndex, ServerId } from '../../../raft/ids.ts';
import type { Divergence } from '../../../storage/peer-book.ts';
import { type LocalSnapshot, StorageError } from '../../../storage/storage.ts';
import type { MonotonicTime, WallTime } from '../../model/time.ts';
import type { Verification } from '../../protocol/schemas/managers.ts';
import { REPORT_TTL_MS } from '../leadership/manager-reports.ts';
import { hasJoined, type ManagerEntry } from '../membership/address-book.ts';
import type { DigestReport, StateDigest } from '../peers/transport.ts';
import { judgeDigests, type Verdict } from './compare-digests.ts';
import type { PartsContext } from './context.ts';
import { computeDigest } from './digest.ts';

/** The digests of this many revisions are kept, because some managers reach a revision late. */
const MAX_ROUNDS = 16;
/**
 * The maximum number of snapshots that wait to be hashed. If there are more, the oldest waiting
 * snapshot is skipped.
 */
const MAX_WAITING_SCANS = 4;
/** A manager reports this many of its own digests. */
const MAX_REPORTED_DIGESTS = MAX_WAITING_SCANS;

export interface VerifierHost extends PartsContext {
  /** The log position of the stored state. */
  durableIndex(): LogIndex;
  /** The last report of another manager, or null if it counts as down. */
  getReport(server: ServerId): DigestReport | null;
  /** Sends this manager's report to the others soon. */
  broadcast(): void;
  /** Called once, when this manager finds that it differs from a majority. */
  diverged(divergence: Divergence): void;
  diskFailed(error: StorageError): void;
}

interface Scan {
  readonly revision: number;
  readonly snapshot: Promise<LocalSnapshot>;
}

/** The digests of all managers at one revision. */
interface Round {
  /** When this manager learned of the revision's verification. */
  readonly beganAt: MonotonicTime;
  readonly digests: Map<ServerId, StateDigest>;
}

type ManagerResult = Verification['managers'][number];

export class Verifier {
  /** Set for good once this manager's state differed from a majority's. */
  divergence: Divergence | null;
  /**
   * When another manager last had the same digest as this manager, or 0 if that has not happened
   * since the start.
   */
  confirmedAt: WallTime = 0;
  /** How long the last digest took, with its pauses. */
  durationMs = 0;
  readonly #host: VerifierHost;
  /** The key is the revision. */
  readonly #rounds = new Map<number, Round>();
  /** This manager's newest digests. */
  #ownDigests: readonly StateDigest[] = [];
  /** The snapshots to hash. The first snapshot in the list is being hashed now. */
  readonly #scans: Scan[] = [];
  readonly #abort = new AbortController();
  /** Resolves when `#scans` has been worked off. */
  #running: Promise<void> = Promise.resolve();
  /** When the current interval between two periodic verifications began. */
  #intervalBeganAt: MonotonicTime;
  /** The newest revision that has at least two digests, and whether any of its digests differ. */
  #compared = { revision: 0, differs: false };

  constructor(host: VerifierHost, divergence: Divergence | null) {
    this.#host = host;
    this.divergence = divergence;
    this.#intervalBeganAt = host.clock.nowMs();
  }

  get report(): DigestReport {
    const hashing = this.#scans[0]?.revision ?? Number.POSITIVE_INFINITY;
    return {
      digests: this.#ownDigests,
      doneIndex: Math.min(this.#host.durableIndex(), hashing - 1),
      hasDiverged: this.divergence !== null,
    };
  }

  /** Whether the newest digests that could be compared differ, and none has a majority. */
  get hasMismatch(): boolean {
    if (!this.#compared.differs || this.divergence !== null) return false;
    // Judge again, because the removal of a manager may have resolved the mismatch.
    const { agreed, differingKinds } = this.#judge(this.#compared.revision);
    return agreed === null && differingKinds.length > 0;
  }

  /** Whether a leader should propose the periodic `verify` now. True once for each interval. */
  takeDue(nowMs: MonotonicTime): boolean {
    const { verifyIntervalMs } = this.#host.config.timing;
    if (verifyIntervalMs === 0 || nowMs - this.#intervalBeganAt < verifyIntervalMs) return false;
    if (this.#scans.length > 0) return false;
    this.#intervalBeganAt = nowMs;
    // A single manager has nobody to compare its state with.
    return this.#managers.length > 1;
  }

  /**
   * Called when a `verify` entry is applied. Followers record the time too, so that the interval
   * continues after a failover.
   */
  begin(revision: number): void {
    this.#intervalBeganAt = this.#host.clock.nowMs();
    this.#getOrCreateRound(revision);
  }

  /**
   * Hashes the stored state in the background. This must be called while the stored state is
   * exactly at `revision`, before the next write begins.
   */
  hashStoredState(revision: number): void {
    const snapshot = this.#host.storage.openSnapshot();
    // `#hash` will handle a failure. Until then, it must not count as an unhandled rejection.
    snapshot.catch(() => undefined);
    this.#scans.push({ revision, snapshot });

    const waitingCount = this.#scans.length - 1;
    if (waitingCount === 0) this.#running = this.#runScans();
    else if (waitingCount > MAX_WAITING_SCANS) {
      const [oldestWaiting] = this.#scans.splice(1, 1);
      void closeScan(oldestWaiting as Scan);
    }
  }

  /** Records the digests of a manager, which may be this manager, and compares the new ones. */
  receive(from: ServerId, digests: readonly StateDigest[]): void {
    for (const digest of digests) {
      const round = this.#getOrCreateRound(digest.revision);
      if (round === undefined || round.digests.has(from)) continue;
      round.digests.set(from, digest);
      this.#compare(digest.revision);
    }
  }

  hasDiverged(server: ServerId): boolean {
    return this.#getReport(server)?.hasDiverged === true;
  }

  /** What this manager knows of the verification at a revision, or null if nothing. */
  describe(revision: number): Verification | null {
    const round = this.#rounds.get(revision);
    if (round === undefined) return null;

    // A manager that has just started has not reported yet, so it gets some time to do that.
    const isRoundYoung = this.#host.clock.nowMs() - round.beganAt < REPORT_TTL_MS;

    const { digests, agreed, differingKinds } = this.#judge(revision);
    const getStatus = ({ id }: ManagerEntry): ManagerResult['status'] => {
      const digest = digests.get(id);
      const report = this.#getReport(id);
      if (digest === undefined) {
        if (report === null) return isRoundYoung ? 'pending' : 'unreachable';
        if (report.hasDiverged) return 'diverged';
        return report.doneIndex < revision ? 'pending' : 'skipped';
      }
      if (agreed !== null) return digest.hash === agreed.hash ? 'agrees' : 'diverged';
      if (differingKinds.length > 0) return 'disputed';
      return digests.size > 1 ? 'agrees' : 'unconfirmed';
    };

    const managers = this.#managers.map((entry) => ({
      name: entry.name,
      serverId: entry.id,
      status: getStatus(entry),
      digest: digests.get(entry.id)?.hash ?? null,
    }));
    return {
      revision,
      done: managers.every(({ status }) => status !== 'pending'),
      outcome: getOutcome(managers.map(({ status }) => status)),
      differingKinds: [...differingKinds],
      managers,
    };
  }

  /** The names of the managers whose state differs from the state of the majority. */
  listDiverged(): string[] {
    return this.#managers.filter(({ id }) => this.hasDiverged(id)).map(({ name }) => name);
  }

  /** The revision of the newest digests that could be compared. */
  get comparedRevision(): number {
    return this.#compared.revision;
  }

  /** Stops hashing. Resolves when all snapshots are closed. */
  close(): Promise<void> {
    this.#abort.abort();
    return this.#running;
  }

  get #managers(): ManagerEntry[] {
    return this.#host.members.managers.filter(hasJoined);
  }

  #getReport(server: ServerId): DigestReport | null {
    return server === this.#host.config.serverId ? this.report : this.#host.getReport(server);
  }

  /** Returns undefined for a revision that is too old to be kept. */
  #getOrCreateRound(revision: number): Round | undefined {
    const rounds = this.#rounds;
    if (!rounds.has(revision))
      rounds.set(revision, { beganAt: this.#host.clock.nowMs(), digests: new Map() });
    if (rounds.size > MAX_ROUNDS) rounds.delete(Math.min(...rounds.keys()));
    return rounds.get(revision);
  }

  async #runScans(): Promise<void> {
    const { config, broadcast } = this.#host;
    for (let scan = this.#scans[0]; scan !== undefined; scan = this.#scans[0]) {
      const digest = await this.#hash(scan);
      await closeScan(scan);
      this.#scans.shift();
      if (digest === null || this.#abort.signal.aborted) continue;

      this.#ownDigests = [...this.#ownDigests, digest].slice(-MAX_REPORTED_DIGESTS);
      this.receive(config.serverId, [digest]);
      broadcast();
    }
  }

  /** Returns null if there is no digest of that revision. */
  async #hash({ revision, snapshot }: Scan): Promise<StateDigest | null> {
    const { clock, logger, diskFailed } = this.#host;
    const { signal } = this.#abort;
    const startedAt = clock.nowMs();

    try {
      signal.throwIfAborted();
      const digest = await computeDigest(await snapshot, clock, signal);
      this.durationMs = clock.nowMs() - startedAt;
      return digest;
    } catch (error) {
      if (signal.aborted) return null;
      // The next start repairs the damage.
      if (error instanceof StorageError && error.code === 'storageDamaged') diskFailed(error);
      else logger.log('error', 'the state could not be hashed', { revision, error: String(error) });
      return null;
    }
  }

  /** Compares the digests of the current members. `agreed` is the majority's digest, if any. */
  #judge(revision: number): Verdict & { readonly digests: ReadonlyMap<ServerId, StateDigest> } {
    const { members, voters } = this.#host;
    const digests = new Map(
      [...(this.#rounds.get(revision)?.digests ?? [])].filter(
        ([server]) => members.entry(server) !== null,
      ),
    );
    return { digests, ...judgeDigests(digests, voters()) };
  }

  /** Acts on the digests of a revision: confirms this manager's state, or declares it diverged. */
  #compare(revision: number): void {
    const { logger, members } = this.#host;
    const verdict = this.#judge(revision);
    const { digests, differingKinds } = verdict;
    if (this.divergence !== null || digests.size < 2) return;

    const differs = differingKinds.length > 0;
    if (differs)
      logger.log('error', 'the states of the managers differ', {
        revision,
        kinds: differingKinds,
        digests: Object.fromEntries(
          Array.from(digests, ([server, { hash }]) => [members.getName(server), hash]),
        ),
      });

    if (revision >= this.#compared.revision) this.#compared = { revision, differs };

    const own = digests.get(this.#host.config.serverId);
    if (own !== undefined) this.#confirmOrDiverge(own, verdict);
  }

  #confirmOrDiverge({ revision, hash }: StateDigest, { agreed, differingKinds }: Verdict): void {
    const { clock, diverged } = this.#host;
    const isDisputed = agreed === null && differingKinds.length > 0;
    if (isDisputed) return;

    const isOutvoted = agreed !== null && agreed.hash !== hash;
    if (isOutvoted) {
      this.divergence = { revision, kinds: differingKinds };
      diverged(this.divergence);
    } else this.confirmedAt = clock.wallMs();
  }
}

const closeScan = ({ snapshot }: Scan): Promise<void> =>
  snapshot.then((opened) => opened.close()).catch(() => undefined);

function getOutcome(statuses: readonly ManagerResult['status'][]): Verification['outcome'] {
  if (statuses.includes('diverged') || statuses.includes('disputed')) return 'mismatch';
  if (statuses.length === 1) return 'notCompared';
  return statuses.every((status) => status === 'agrees') ? 'consistent' : 'incomplete';
}
