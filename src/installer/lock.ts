/**
 * Keeps two runs from changing a cluster at once. The cluster cannot hold this lock, because a run
 * may have to create or start the cluster.
 *
 * On each machine, a script holds a `flock` for as long as it hears from the run. If the run is
 * killed, the script's stdin ends. If the run is frozen or its network fails, the script gives up
 * after `SILENCE_SECONDS`. No lock is ever left for a person to remove.
 *
 * A run locks every machine that it reaches, in the order of their names, so one of two runs wins.
 * It continues only while it holds a majority of the managers' machines, so two runs that reach
 * different machines exclude each other as well. In addition, every script that changes a machine
 * checks that its run still holds that machine's lock (host.ts).
 */
import { majority } from '../../raft/quorum.ts';
import { shellQuote } from '../model/text/shell.ts';
import { systemClock, waitAtMost } from '../shared/clock.ts';
import { InstallError } from './errors.ts';
import { BUSY, HOLDER, LOCK, runsManager } from './layout.ts';
import type { Host } from './machines/host.ts';
import { readFirstLine, type Session, summarize } from './machines/shell.ts';

const SILENCE_SECONDS = 30;
const BEAT_MS = 3000;
/** The lock of a killed run is free after about a second. */
const WAIT_SECONDS = 3;
/** A script of a killed run, such as `prepare`, may still be running. */
const BUSY_SECONDS = 120;

/**
 * The script takes the file lock `LOCK`, writes the run's name into `HOLDER`, and waits until no
 * script of an earlier run holds `BUSY`. It prints `locked` or the reason for its failure. It then
 * keeps the lock for as long as heartbeats, which are empty lines, arrive on stdin.
 */
const formatScript = (holder: string): string => `umask 077; exec 9>${LOCK}
flock -w ${WAIT_SECONDS} 9 || { echo "another run, by $(cat ${HOLDER} 2>/dev/null), holds the lock"; exit; }
trap 'rm -f ${HOLDER}' EXIT
printf %s ${shellQuote(holder)} >${HOLDER}
flock -w ${BUSY_SECONDS} ${BUSY} true || { echo 'a script of an earlier run is still running'; exit; }
echo locked
while read -r -t ${SILENCE_SECONDS}; do :; done`;

export class ClusterLock {
  /** The running lock script of each machine that this run holds. */
  readonly #sessions = new Map<Host, Session>();
  /** The machines that count as held although a reboot may have ended their sessions. */
  readonly #excused = new Set<Host>();
  readonly #managerCount: number;
  readonly #timer = setInterval(() => {
    for (const { stdin } of this.#sessions.values()) stdin.write('\n');
  }, BEAT_MS).unref();

  /** `managerCount` includes the managers of the file that cannot be reached. */
  constructor(managerCount: number) {
    this.#managerCount = managerCount;
  }

  /** Rejects with `clusterLocked` if another run holds any of the machines. */
  async acquire(hosts: readonly Host[]): Promise<void> {
    const sorted = hosts.toSorted((a, b) => (a.machine.name < b.machine.name ? -1 : 1));
    for (const host of sorted.filter(({ machine }) => runsManager(machine))) await this.#lock(host);

    const workers = sorted.filter((host) => !this.#sessions.has(host));
    await Promise.all(workers.map((host) => this.#lock(host)));
  }

  /**
   * Runs `work`, which resolves with true if the machine has rebooted. A reboot ends the machine's
   * lock, so the lock is then taken again. Meanwhile the machine still counts towards the majority,
   * or the reboots of two new machines would stop the prepare script of the third machine.
   */
  async keepThroughReboot(host: Host, work: () => Promise<boolean>): Promise<boolean> {
    this.assertHeld();
    this.#excused.add(host);
    try {
      const hasRebooted = await work();
      if (hasRebooted) await this.#lock(host);
      return hasRebooted;
    } finally {
      this.#excused.delete(host);
    }
  }

  async #lock(host: Host): Promise<void> {
    const session = host.shell.open(formatScript(host.holder));
    const answer = await readFirstLine(session);
    if (answer !== 'locked')
      throw new InstallError(
        'clusterLocked',
        `${host.machine.name} cannot be locked: ${answer ?? summarize(await session.ended)}. Try again when the other run has ended. Its lock ends by itself, at most ${SILENCE_SECONDS} s after that run has died.`,
      );

    this.#sessions.set(host, session);
    void session.ended.then(() => this.#sessions.delete(host));
    host.assertMayChange = () => this.assertHeld();
  }

  assertHeld(): void {
    const hosts = new Set([...this.#sessions.keys(), ...this.#excused]);
    const held = [...hosts].filter(({ machine }) => runsManager(machine));
    if (this.#managerCount > 0 && held.length < majority(this.#managerCount))
      throw new InstallError(
        'clusterLocked',
        "This run no longer holds the lock on a majority of the managers' machines, so it has stopped. Run the command again to continue.",
      );
  }

  async release(): Promise<void> {
    clearInterval(this.#timer);
    const sessions = [...this.#sessions.values()];
    for (const { stdin } of sessions) stdin.end();
    // A machine that has fallen silent frees its lock by itself.
    await waitAtMost(systemClock, BEAT_MS, Promise.all(sessions.map(({ ended }) => ended)));
  }
}
