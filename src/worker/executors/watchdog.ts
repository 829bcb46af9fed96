/**
 * An exclusive task must never run twice at once, so its attempt may run only as long as its lease
 * is renewed. A frozen or crashed worker could not enforce that. Each exclusive attempt therefore
 * has a watchdog: a separate process (watchdog.pl) that kills the attempt when the lease ends.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, openSync, rmSync, unlink, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { Clock } from '../../shared/clock.ts';
import { randomString, systemRandom } from '../../shared/random.ts';
import { readScript } from '../shared/assets.ts';
import { DEADLINE_FILE_BYTES, type SharedLease } from '../shared/lease.ts';
import { codedFailure, type ExecutionOutcome } from './executor.ts';

/** What a watchdog kills: a supervisor by its process key, or a container. */
export type WatchdogTarget =
  | readonly [kind: 'program', processKey: string]
  | readonly [kind: 'container', id: string, socket: string];

/** Tags the processes of an exclusive attempt. */
export const LEASE_VARIABLE = 'QUORATE_LEASE';
/** The pause before a watchdog that has died is replaced. */
const RESPAWN_MS = 200;

/** Read once, because an upgrade replaces the file under a running worker. */
let script: string | undefined;
function getScript(): string {
  script ??= readScript('executors/watchdog.pl');
  return script;
}

export const exclusiveUnsupported = (reason: string): ExecutionOutcome =>
  codedFailure(
    'exclusiveUnsupported',
    `exclusive tasks need Linux, perl, and the isolation namespace or tree (${reason})`,
  );

export class Watchdog {
  /** The value of LEASE_VARIABLE for the attempt. */
  readonly marker: string;
  readonly #lease: SharedLease;
  readonly #clock: Clock;
  #target: WatchdogTarget | null = null;
  #child: ChildProcess | null = null;
  /** The descriptor of the file through which renewals reach the watchdog. */
  #deadlineFile: number | null = null;
  /** See `writeStopScript`. */
  #stopScript: string | null = null;
  #isKilling = false;
  #isDone = false;
  readonly #done = Promise.withResolvers<void>();

  constructor({ epoch }: Assignment, lease: SharedLease, clock: Clock) {
    // Workers of other clusters can have the same epoch on this machine.
    this.marker = `${epoch}.${process.pid}.${clock.wallMs()}`;
    this.#lease = lease;
    this.#clock = clock;
  }

  /** Resolves to null once the target may be started, or else to the reason why it must not. */
  async start(target: WatchdogTarget): Promise<string | null> {
    this.#target = target;
    try {
      this.#deadlineFile = openDeadlineFile();
      this.#lease.attach(this.#deadlineFile);
      if (target[0] === 'container')
        this.#stopScript = writeStopScript([this.#variable, ...target]);

      const child = this.#spawn(target);
      await new Promise((resolve, reject) => {
        child.once('error', reject).once('close', () => reject(new Error('its watchdog ended')));
        // The watchdog's first output says that it is ready.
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
    this.#respawnAndRelayKill();
    return this.#done.promise;
  }

  /** Ends the watchdog. Call this when nothing of the attempt is running any more. */
  close(): void {
    this.#isDone = true;
    this.#child?.stdin?.end('bye\n');
    this.#child = null;
    this.#closeDeadlineFile();
    if (this.#stopScript !== null) unlink(this.#stopScript, () => {});
    this.#done.resolve();
  }

  get #variable(): string {
    return `${LEASE_VARIABLE}=${this.marker}`;
  }

  #closeDeadlineFile(): void {
    if (this.#deadlineFile === null) return;
    // Detaching fails while another thread is writing a renewal to the file.
    const isDetached = this.#lease.detach(this.#deadlineFile);
    if (isDetached) {
      closeSync(this.#deadlineFile);
      this.#deadlineFile = null;
    } else {
      this.#clock.after(1, () => this.#closeDeadlineFile());
    }
  }

  /** Replaces the watchdog's process if it has died, and passes on a pending request to kill. */
  #respawnAndRelayKill(): void {
    if (this.#isDone || this.#target === null) return;
    try {
      const { stdin } = this.#child ?? this.#spawn(this.#target);
      if (this.#isKilling) stdin?.write('kill\n');
    } catch {
      // The system is out of processes or descriptors. Meanwhile only the worker's own timer stops
      // the attempt.
      this.#clock.after(RESPAWN_MS, () => this.#respawnAndRelayKill());
    }
  }

  #spawn(target: WatchdogTarget): ChildProcess {
    const args = [this.#lease.formatDeadline(), this.#variable, ...target];
    // The watchdog gets its own session, so that signals to the worker's process group miss it.
    const child = spawn('perl', ['-e', getScript(), '--', ...args], {
      detached: true,
      stdio: ['pipe', 'pipe', 'ignore', this.#deadlineFile],
      env: { PATH: process.env['PATH'] ?? '/usr/bin:/bin', LC_ALL: 'C' },
    });
    this.#child = child;

    child.on('error', () => {});
    child.stdin?.on('error', () => {});
    child.on('close', (code) => {
      this.#child = null;
      // A watchdog exits with 0 when its work is done. Any other end leaves the attempt unguarded.
      if (code === 0) this.close();
      else if (!this.#isDone) this.#clock.after(RESPAWN_MS, () => this.#respawnAndRelayKill());
    });

    for (const handle of [child, child.stdin, child.stdout])
      (handle as { unref?(): void } | null)?.unref?.();
    return child;
  }
}

/** Opens a file without a name, if possible in memory, where no busy disk can delay a renewal. */
function openDeadlineFile(directory = '/dev/shm'): number {
  const path = join(directory, `quorate-lease-${randomString(systemRandom, 16)}`);
  let file: number | undefined;
  try {
    file = openSync(path, 'wx+', 0o600);
    rmSync(path);
    // Allocate the file's space now, so that later writes succeed even if the file system is full.
    writeFileSync(file, Buffer.alloc(DEADLINE_FILE_BYTES));
    return file;
  } catch (error) {
    if (file !== undefined) closeSync(file);
    if (directory === tmpdir()) throw error;
    return openDeadlineFile(tmpdir());
  }
}

/**
 * Writes a copy of the watchdog whose deadline has already passed, for ExecStopPost to run
 * (deploy/systemd). After a crash, systemd kills the watchdogs with the rest of the unit, but
 * leaves the containers running. Returns the script's path, or null if no unit has provided a
 * directory.
 */
function writeStopScript(args: readonly string[]): string | null {
  const directory = process.env['RUNTIME_DIRECTORY']
    ?.split(':')
    .find((path) => basename(path).startsWith('quorate-'));
  if (directory === undefined) return null;

  const path = join(directory, `${randomString(systemRandom, 16)}.pl`);
  // Write the arguments as Perl strings. The 0 before them is the deadline.
  const quoted = args.map((text) => `'${text.replace(/['\\]/g, '\\$&')}'`);
  writeFileSync(path, `@ARGV = (0, ${quoted.join(', ')});\n${getScript()}`, { mode: 0o600 });
  return path;
}
