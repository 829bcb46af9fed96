/**
 * The launcher for machines on which supervisor.ts does not work. It runs one program in a process
 * group of its own, and signals that group. It cannot find a process that has left the group, such
 * as a daemon.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, writeFileSync } from 'node:fs';
import { constants } from 'node:os';
import type { Readable, Writable } from 'node:stream';
import { type CleanerLock, lockAgainstCleaner } from '../../../../system/cleaner-lock.ts';
import { type Clock, sleep, type Timer } from '../../../shared/clock.ts';
import { maskDescriptors } from './descriptors.ts';
import type { ProcessLauncher, Program, ProgramEvents } from './launcher.ts';
import { OutputPipes, type WriteEnds } from './output-pipes.ts';
import type { ProcessReaper } from './reaper.ts';
import { parseStartFailure, toStartCommand, withNoNewPrivileges } from './start-script.ts';
import { hasClaimedDescendants, listGroupRoots } from './stop-scope.ts';

/** How often to check whether the group has processes left after its program has ended. */
const CHECK_MS = 20;
/** How long to poll after SIGKILL. Without an init process, zombies may never disappear. */
const KILL_WAIT_MS = 1000;
/** How often a stop looks for processes whose parent has ended. */
const ORPHAN_CHECK_MS = 200;
/** Enough for two paths. */
const MAX_REPORT_LENGTH = 10_000;

/** The descriptors of start-script.ts on which it reports a failed start, and has its channel. */
const REPORT_DESCRIPTOR = 3;
const FIRST_CHANNEL_DESCRIPTOR = 5;

export class ProcessGroup implements ProcessLauncher {
  readonly reusable = false;
  readonly #reaper: ProcessReaper;
  readonly #clock: Clock;
  readonly #pipes: OutputPipes;
  /** The worker's copies of the pipes' write ends. They are closed once the child has its own. */
  #ends: WriteEnds | null;
  /** Set from the start until the group is empty. The child's pid is also the id of the group. */
  #child: ChildProcess | null = null;
  #events: ProgramEvents | null = null;
  /** The timer of `#checkGroup`, which begins to poll when the program has ended. */
  #pollTimer: Timer | null = null;
  /** The program has ended, and has left other processes in its group. */
  #hasLeftOrphans = false;
  #killed = false;
  #stopScope: Program['stopScope'];
  #input: Writable | null = null;
  #scratchLock: CleanerLock | null = null;

  static async start(reaper: ProcessReaper, clock: Clock): Promise<ProcessGroup> {
    const { pipes, ends } = await OutputPipes.create();
    return new ProcessGroup(reaper, clock, pipes, ends);
  }

  private constructor(reaper: ProcessReaper, clock: Clock, pipes: OutputPipes, ends: WriteEnds) {
    this.#reaper = reaper;
    this.#clock = clock;
    this.#pipes = pipes;
    this.#ends = ends;
  }

  run(program: Program, events: ProgramEvents): void {
    this.#events = events;
    this.#stopScope = program.stopScope;
    this.#scratchLock = lockAgainstCleaner(program.scratch);
    const ends = this.#ends as WriteEnds;
    this.#pipes.onChunk = (stream, chunk) => events.output(stream, chunk);

    const failStart = (error: NodeJS.ErrnoException): void => {
      this.close();
      events.onStartError({
        // E2BIG means that the program's arguments and environment are too long.
        phase: error.code === 'E2BIG' ? 'exec' : 'fork',
        code: String(error.code),
      });
      events.onEmpty();
    };

    try {
      const child = spawnStartScript(program, ends);
      this.#child = child;
      child.on('error', (error) => {
        // A failed kill also emits 'error'. The start has failed only if the child has no pid.
        if (child.pid === undefined) failStart(error);
      });
      if (child.pid === undefined) return;

      this.#reaper.add(child.pid);
      confineAndRelease(child, program, events);
      if (program.hasChannel) this.#openChannel(child, events);
      this.#watchExit(child, events);
    } catch (error) {
      failStart(error as NodeJS.ErrnoException);
    } finally {
      this.#closeEnds();
    }
  }

  #watchExit(child: ChildProcess, events: ProgramEvents): void {
    let report = '';
    (child.stdio[REPORT_DESCRIPTOR] as Readable)
      .setEncoding('utf8')
      .on('error', () => {})
      .on('data', (text: string) => {
        report = (report + text).slice(0, MAX_REPORT_LENGTH);
      });

    // 'close' comes after the report was read.
    child.on('close', (code, signal) => {
      if (report !== '') events.onStartError(parseStartFailure(report));
      else if (signal === null) events.onExit({ code, signal: null });
      else events.onExit({ code: null, signal: constants.signals[signal] });
      this.#checkGroup(events);
    });
  }

  #openChannel(child: ChildProcess, events: ProgramEvents): void {
    const [input, output] = child.stdio.slice(FIRST_CHANNEL_DESCRIPTOR) as [Writable, Readable];
    this.#input = input.on('error', () => {});
    output
      .on('error', () => {})
      .on('data', (chunk: Buffer) => {
        this.#pipes.drain();
        events.onChannelData?.(chunk);
      });

    // Close the channel soon after the exit. Otherwise a descendant that has inherited the channel
    // would delay the 'close' event.
    child.on('exit', () =>
      this.#clock.after(CHECK_MS, () => {
        input.destroy();
        output.destroy();
      }),
    );
  }

  send(text: string): void {
    this.#input?.write(text);
  }

  endInput(): void {
    this.#input?.end();
  }

  stop(signal: number): void {
    const pid = this.#child?.pid;
    if (pid === undefined) return;

    this.#events?.onInterrupted();
    const stopsOwnChildren = this.#stopScope === 'main' || hasClaimedDescendants(pid);
    if (stopsOwnChildren && !this.#killed) void this.#signalRoots(pid, signal);
    else sendSignal(-pid, signal);
  }

  /** Signals the program, and each other process once its parent has ended. */
  async #signalRoots(group: number, signal: number): Promise<void> {
    const signalled = new Set<number>();
    let roots = [group];
    while (this.#child !== null && !this.#killed) {
      for (const pid of roots.filter((root) => !signalled.has(root))) {
        signalled.add(pid);
        sendSignal(pid, signal);
      }

      await sleep(this.#clock, ORPHAN_CHECK_MS);
      // Without `ps`, signal the whole group as soon as the program itself has ended.
      roots = await listGroupRoots(group).catch(() => (this.#hasLeftOrphans ? [-group] : []));
    }
  }

  /**
   * Does nothing, because this launcher does not delay the signal for processes that read pipes.
   */
  signalRemaining(): void {}

  kill(): void {
    this.#killed = true;
    this.stop(constants.signals.SIGKILL);
  }

  close(): void {
    this.kill();
    this.#pollTimer?.cancel();
    this.#closeEnds();
    this.#pipes.close();
    this.#scratchLock?.release();
  }

  /** Repeats until no process is left in the group. */
  #checkGroup(events: ProgramEvents, sinceKillMs = 0): void {
    const pid = this.#child?.pid as number;
    if (hasProcesses(pid) && sinceKillMs < KILL_WAIT_MS) {
      this.#hasLeftOrphans = true;
      this.#pollTimer = this.#clock.after(CHECK_MS, () =>
        this.#checkGroup(events, this.#killed ? sinceKillMs + CHECK_MS : 0),
      );
      return;
    }

    this.#reaper.remove(pid);
    // From now on the system can use the number for another group.
    this.#child = null;
    this.#pipes.drain();
    this.#pipes.close();
    this.#scratchLock?.release();
    events.onEmpty();
  }

  #closeEnds(): void {
    if (this.#ends === null) return;
    closeSync(this.#ends.stdout);
    closeSync(this.#ends.stderr);
    this.#ends = null;
  }
}

/** Starts the script that becomes the program. start-script.ts explains the descriptors. */
function spawnStartScript(program: Program, ends: WriteEnds): ChildProcess {
  const { user, mergeOutput, hasChannel } = program;
  const stderr = mergeOutput ? ends.stdout : ends.stderr;
  const channel = hasChannel ? (['pipe', 'pipe'] as const) : [];
  const descriptors = [
    'pipe', // The line from `confineAndRelease`.
    ends.stdout,
    'ignore', // The script's own stderr.
    'pipe', // REPORT_DESCRIPTOR
    stderr,
    ...channel,
  ] as const;
  const { stdio, masked } = maskDescriptors(descriptors);
  const { command, environment } = withNoNewPrivileges(toStartCommand(program, masked), program);

  return spawn(command[0] as string, command.slice(1), {
    env: environment,
    // The worker's directory can be below one that the user may not enter.
    cwd: user === null ? undefined : '/',
    detached: true,
    uid: user?.uid,
    gid: user?.gid,
    stdio,
  });
}

function hasProcesses(group: number): boolean {
  try {
    process.kill(-group, 0);
    return true;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== 'ESRCH';
  }
}

/**
 * Signals a process, or a group if `pid` is negative. SIGCONT follows, because a stopped process
 * cannot react to the signal until it is resumed.
 */
function sendSignal(pid: number, signal: number): void {
  try {
    process.kill(pid, signal);
    process.kill(pid, 'SIGCONT');
  } catch {
    // ESRCH: the process has already ended.
  }
}

/**
 * Applies the limits to the start script, which waits on its stdin. A line lets the script run the
 * program, and the end of the input without a line makes it exit.
 */
function confineAndRelease(
  { pid, stdin }: ChildProcess,
  { oomScoreAdj, groups }: Program,
  events: ProgramEvents,
): void {
  try {
    writeFileSync(`/proc/${pid}/oom_score_adj`, String(oomScoreAdj));
  } catch {
    // This is not Linux, or the program has already exited.
  }

  stdin?.on('error', () => {});
  try {
    for (const group of groups) writeFileSync(`${group}/cgroup.procs`, String(pid));
    stdin?.end('\n');
  } catch (error) {
    events.onStartError({ phase: 'group', code: String((error as NodeJS.ErrnoException).code) });
    stdin?.end();
  }
}
