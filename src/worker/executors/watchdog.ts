import { type ChildProcess, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import type { Clock } from '../../shared/clock.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import { readScript } from '../shared/assets.js';
import type { AttemptLease } from '../resources/attempt-resources.js';
import { codedFailure, type ExecutionOutcome } from './executor.js';

/** What a watchdog kills: a supervisor by its process key, or a container. */
export type WatchdogTarget =
  | readonly [kind: 'program', processKey: string]
  | readonly [kind: 'container', id: string, socket: string];

/** Tags the processes of an exclusive attempt. */
export const LEASE_VARIABLE = 'QUORATE_LEASE';
/** /proc/uptime is rounded down to this. The worker must not see a kill before the lease's end. */
const UPTIME_RESOLUTION_MS = 10;
/** The pause before a watchdog that has died is replaced. */
const RESPAWN_MS = 200;

/** Read once, because an upgrade replaces the file under a running worker. */
let script: string | undefined;

export const exclusiveUnsupported = (reason: string): ExecutionOutcome =>
  codedFailure(
    'exclusiveUnsupported',
    `exclusive tasks need Linux, perl, and the isolation namespace or tree (${reason})`,
  );

/** A process that kills an exclusive attempt when its lease ends: see watchdog.pl. */
export class Watchdog {
  /** The value of LEASE_VARIABLE for the attempt. */
  readonly marker: string;
  readonly #lease: AttemptLease;
  readonly #clock: Clock;
  #target: WatchdogTarget | null = null;
  #child: ChildProcess | null = null;
  #isKilling = false;
  #isDone = false;
  #onDone: () => void = () => {};
  readonly #done = new Promise<void>((resolve) => {
    this.#onDone = resolve;
  });

  constructor({ epoch }: Assignment, lease: AttemptLease, clock: Clock) {
    // Workers of other clusters can have the same epoch on this machine.
    this.marker = `${epoch}.${process.pid}.${clock.wallMs()}`;
    this.#lease = lease;
    this.#clock = clock;
  }

  /** Resolves to null once the target may be started, or else to the reason why it must not. */
  async start(target: WatchdogTarget): Promise<string | null> {
    this.#target = target;
    try {
      const child = this.#spawn(target);
      this.#lease.onRenewed = () => this.#update();
      await new Promise((resolve, reject) => {
        child.once('error', reject).once('close', () => reject(new Error('its watchdog ended')));
        child.stdout?.once('data', resolve);
      });
      return null;
    } catch (error) {
      this.close();
      return (error as Error).message;
    }
  }

  /** Kills the attempt now. Resolves when nothing of it runs. */
  kill(): Promise<void> {
    this.#isKilling = true;
    if (this.#target === null) this.close();
    this.#update();
    return this.#done;
  }

  /** Nothing of the attempt runs any more. */
  close(): void {
    this.#isDone = true;
    this.#child?.stdin?.end('bye\n');
    this.#child = null;
    this.#onDone();
  }

  /** Also replaces a watchdog that was killed. */
  #update(): void {
    if (this.#isDone || this.#target === null) return;
    try {
      const { stdin } = this.#child ?? this.#spawn(this.#target);
      stdin?.write(`${this.#isKilling ? 'kill' : this.#deadline()}\n`);
    } catch {
      // The system is out of processes or descriptors. A running watchdog keeps its last deadline;
      // without one, the worker's own timer stops the attempt.
    }
  }

  /** The uptime is read first, so a pause between the two clocks can only shorten the lease. */
  #deadline(): string {
    const uptimeS = Number.parseFloat(readFileSync('/proc/uptime', 'latin1'));
    const remainingMs = this.#lease.expiresAt - this.#clock.nowMs() + 2 * UPTIME_RESOLUTION_MS;
    return (uptimeS + remainingMs / 1000).toFixed(3);
  }

  #spawn(target: WatchdogTarget): ChildProcess {
    script ??= readScript('executors/watchdog.pl');
    const args = [this.#deadline(), `${LEASE_VARIABLE}=${this.marker}`, ...target];
    // In its own session: what stops or kills the worker's process group must not reach it.
    const child = spawn('perl', ['-e', script, '--', ...args], {
      detached: true,
      stdio: ['pipe', 'pipe', 'ignore'],
      env: { PATH: process.env['PATH'] ?? '/usr/bin:/bin', LC_ALL: 'C' },
    });
    this.#child = child;
    child.on('error', () => {});
    child.stdin?.on('error', () => {});
    child.on('close', (code) => {
      this.#child = null;
      if (code === 0) this.close();
      else if (!this.#isDone) this.#clock.after(RESPAWN_MS, () => this.#update());
    });
    for (const handle of [child, child.stdin, child.stdout])
      (handle as { unref?(): void } | null)?.unref?.();
    return child;
  }
}
