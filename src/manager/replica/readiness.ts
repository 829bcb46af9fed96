import { NO_SERVER, type ServerId } from '../../../raft/ids.ts';
import { type Clock, sleep } from '../../shared/clock.ts';
import { listBrokenLinks } from '../membership/connectivity.ts';
import type { ProbedHealth } from '../membership/requests.ts';
import { getDiskLevel, isAtLeast } from '../shared/disk-space.ts';
import { formatDivergence } from './errors.ts';
import type { Replica } from './replica.ts';

/**
 * Tests whether managers are fit to be part of a quorum. An open connection and a short lag do not
 * prove that, because a disk may hang, and a single entry may hold many tasks.
 */

const READY_TIMEOUT_MS = 2000;
/** Anybody may call /readyz, so the writes that it causes are limited. */
const MIN_SYNC_INTERVAL_MS = 1000;
/**
 * This is long enough for two status reports from each manager, and shorter than the time that a
 * client allows for one attempt of a request.
 */
const PROBE_TIMEOUT_MS = 3000;
const POLL_MS = 20;

/** The readiness of this manager, for /readyz. */
export class Readiness {
  readonly #replica: Replica;
  readonly #clock: Clock;
  /** The probe in progress, if any. It resolves with the problem, or with null if there is none. */
  #runningProbe: Promise<string | null> | null = null;
  #syncedAt = Number.NEGATIVE_INFINITY;

  constructor(replica: Replica, clock: Clock) {
    this.#replica = replica;
    this.#clock = clock;
  }

  /** Null if this manager can vote, its disk syncs and it has caught up; otherwise the reason. */
  async check(): Promise<string | null> {
    const problem = this.#knownProblem() ?? (await this.#probe());
    // Look again, because a problem may have appeared during the probe.
    return problem ?? this.#knownProblem();
  }

  #knownProblem(): string | null {
    const { isStopping, repair, leaderId, members, verifier } = this.#replica;
    if (verifier.divergence !== null) return formatDivergence(verifier.divergence);
    if (isStopping) return 'this manager is shutting down';
    if (this.#replica.isStalledByDisk)
      return 'its disk has too little free space to follow the leader';
    if (repair !== null)
      return `its data directory was damaged (${repair.damage.slice(0, 200)}): it will vote and be ready when the other managers have restored its log up to ${repair.until}`;
    if (leaderId === NO_SERVER)
      return 'no leader is known: an election is in progress, or fewer than a majority of the managers can reach each other';
    // `minVoters` becomes 0 when the bootstrap is complete.
    const { minVoters } = members.book;
    return minVoters > 0
      ? `the cluster is being bootstrapped: it accepts no work until ${minVoters} managers vote`
      : null;
  }

  /**
   * Tests the disk and a linearizable read. All callers share the current probe, even after it has
   * timed out, so that probes do not pile up behind a hanging disk.
   */
  #probe(): Promise<string | null> {
    this.#runningProbe ??= new Promise((resolve) => {
      // `problem` always describes the current step, and is reported if that step hangs or fails.
      let problem = `its disk has not synced a write within ${READY_TIMEOUT_MS / 1000} s`;
      const timer = this.#clock.after(READY_TIMEOUT_MS, () => resolve(problem));
      const finish = (result: string | null): void => {
        timer.cancel();
        this.#runningProbe = null;
        resolve(result);
      };

      const run = async (): Promise<void> => {
        await this.#sync();
        problem = 'it is catching up with the leader, or the leader cannot reach a majority';
        await this.#replica.read();
      };
      run().then(
        () => finish(null),
        () => finish(problem),
      );
    });
    return this.#runningProbe;
  }

  async #sync(): Promise<void> {
    const disk = this.#replica.monitor.disk();
    // A failed write ends the process, which a probe must not cause.
    if (disk !== null && isAtLeast(getDiskLevel(disk), 'out')) return;
    if (this.#clock.nowMs() - this.#syncedAt < MIN_SYNC_INTERVAL_MS) return;
    await this.#replica.syncDisk();
    this.#syncedAt = this.#clock.nowMs();
  }
}

/**
 * On the leader: appends an empty entry, and waits until the managers that have synced and applied
 * it are enough for `suffices`, or until the time is up. In the result only those managers count as
 * caught up. Rejects with a QuorateError if the leadership is lost meanwhile.
 */
export async function probeVoters(
  replica: Replica,
  clock: Clock,
  suffices: (health: ProbedHealth) => boolean,
): Promise<ProbedHealth> {
  const { health } = replica.membership;
  const { lastIndex, term } = replica.status();
  const probed = {
    ...health,
    ...replica.monitor.connectivity,
    isCaughtUp: (server: ServerId) =>
      health.isReachable(server) && replica.getReadyIndex(server) > lastIndex,
  };

  const mayStillImprove = (): boolean => {
    const reachable = replica.status().configuration.voters.filter(health.isReachable);
    // After a manager has restarted, the others need a moment to connect to it, and to report that.
    const mayStillConnect = listBrokenLinks(reachable, probed).length > 0;
    return mayStillConnect || !reachable.every(probed.isCaughtUp);
  };
  const isSettled = (): boolean => suffices(probed) || !mayStillImprove();

  if (!suffices(probed)) replica.appendEmptyEntry();
  const deadline = clock.nowMs() + PROBE_TIMEOUT_MS;
  while (replica.isLeader && !isSettled() && clock.nowMs() < deadline) await sleep(clock, POLL_MS);

  if (!replica.isLeader || replica.status().term !== term) throw replica.noLeader();
  return probed;
}
