/**
 * Runs handlers that are written in another language, such as Python, in a pool of long-lived
 * processes. An attempt first reserves a slot in a process (process.ts), and then runs there
 * (attempt.ts, call.ts). The items of a batch share one slot (batches.ts).
 */
import { isLinux } from '../../../../../system/platform.ts';
import type { Handler } from '../../../../protocol/handlers.ts';
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import { systemClock, type Timer, waitAtMost } from '../../../../shared/clock.ts';
import type { Isolation, ProcessLauncher } from '../../exec/launcher.ts';
import { ProcessGroup } from '../../exec/process-group.ts';
import { ProcessReaper } from '../../exec/reaper.ts';
import { Supervisor } from '../../exec/supervisor.ts';
import { type Executor, failure, finishedAttempt, type Reservation } from '../../executor.ts';
import type { HandlerInfo } from '../describe.ts';
import { createStart } from './attempt.ts';
import { ProcessBatches, type ProcessReservation } from './batches.ts';
import { ProcessCall } from './call.ts';
import type { Ready } from './messages.ts';
import { HandlerProcess, KILL_WAIT_MS, type ProcessOptions } from './process.ts';

/**
 * The pause before restarting a process that ended without having served a task. The pause doubles
 * each time that this happens in a row.
 */
const MIN_RESTART_MS = 1000;
const MAX_RESTART_MS = 30_000;
/** How long a process may be missing before the cluster is told. Most starts are faster. */
const WITHDRAW_MS = 1000;
/** The most that a node can register for a handler. */
const MAX_CONCURRENCY = 100_000;
const NOT_READY = 'no process was ready for its handler';

export interface PoolOptions extends Omit<ProcessOptions, 'createLauncher'> {
  readonly size: number;
  /** After this many calls a process is replaced. May be infinite. */
  readonly maxTasks: number;
  /**
   * null selects `tree` where that works. `namespace` is not the default, because all processes
   * would then have the same pid.
   */
  readonly isolation: Isolation | null;
  /** Called when the `concurrency` of `handlers` has changed. */
  readonly onChange: () => void;
}

/** One of the pool's `size` positions. When its process ends, a new process takes the position. */
interface PoolEntry {
  process: HandlerProcess | null;
  /**
   * A replaced process with several slots that is still finishing its attempts. Each entry has at
   * most one, to bound the use of memory.
   */
  predecessor: HandlerProcess | null;
  /** Set during the pause before the next process. */
  timer: Timer | null;
  pauseMs: number;
}

/** The reservations of a process. */
interface Usage {
  /** The reservations that have not been released. */
  active: number;
  /** All reservations so far, including those whose attempts have ended. */
  total: number;
}

/**
 * Keeps `size` processes for the handlers of one file. An attempt begins only when it has a process
 * that is ready, so a start takes nothing from its timeout. The cluster is offered as many attempts
 * of each handler as the ready processes have slots (docs/decisions/tasks.md#the-worker).
 */
export class ProcessPool implements Executor {
  readonly #load = Promise.withResolvers<HandlerInfo>();
  /** Resolves when the first process is ready. Rejects if one fails before that. */
  readonly handlers = this.#load.promise;
  readonly #options: PoolOptions;
  readonly #reaper: ProcessReaper;
  readonly #entries: readonly PoolEntry[];
  readonly #usage = new WeakMap<HandlerProcess, Usage>();
  /**
   * The waiting reservations, oldest first. Each is called with a process, or with null if its
   * attempt should run elsewhere.
   */
  readonly #waiting = new Set<(process: HandlerProcess | null) => void>();
  /** The names of the file's handlers, or null until the first process is ready. */
  #names: readonly string[] | null = null;
  /** The batched handlers, by name. */
  readonly #batches = new Map<string, ProcessBatches>();
  /** unused: newer handlers have replaced these, so processes start only for a reservation. */
  #phase: 'serving' | 'unused' | 'closed' = 'serving';
  /** The number of processes that the cluster knows of. */
  #offeredProcesses: number;
  /** Runs while fewer processes are ready than `#offeredProcesses`, and then lowers the offer. */
  #withdrawalTimer: Timer | null = null;

  constructor(options: PoolOptions) {
    this.#options = options;
    // Our Python package survives SIGTERM, so the reaper must use SIGKILL if the worker dies.
    this.#reaper = new ProcessReaper(options.logger, { skipsGrace: options.python !== null });
    this.#offeredProcesses = options.size;
    this.#entries = Array.from({ length: options.size }, () => ({
      process: null,
      predecessor: null,
      timer: null,
      pauseMs: 0,
    }));

    this.handlers.catch(() => {});
    this.#reconcile();
  }

  readonly start = () => finishedAttempt(failure('an attempt in a process needs a reservation'));

  reserve(assignment: Assignment): Reservation {
    const { name } = assignment.run as { readonly name: string };
    const batches = this.#batches.get(name);
    if (batches !== undefined) return batches.reserve(assignment);

    const { ready, release, createCall } = this.#reserveProcess();
    const start: Executor['start'] = (...values) => {
      const call = createCall();
      const proxy: Handler = (input, context) => call.run(input, context);
      return createStart(call, { [name]: proxy }, this.#options.clock)(...values);
    };
    return { ready, release, start };
  }

  drain(): void {
    for (const batches of this.#batches.values()) batches.drain();
  }

  #reserveProcess(): ProcessReservation {
    let granted: HandlerProcess | null = null;
    let hasStarted = false;
    const { promise: ready, resolve } = Promise.withResolvers<string | null>();
    const grant = (process: HandlerProcess | null): void => {
      this.#waiting.delete(grant);
      granted = process;
      if (process !== null) {
        this.#getUsage(process).active++;
        this.#getUsage(process).total++;
      }
      resolve(process === null ? NOT_READY : null);
    };

    if (this.#phase === 'unused') this.#phase = 'serving';
    if (this.#offeredProcesses === 0 || this.#phase === 'closed') grant(null);
    else this.#waiting.add(grant);
    this.#reconcile();

    return {
      ready,
      createCall: () => {
        hasStarted = true;
        return new ProcessCall(granted as HandlerProcess, this.#options);
      },
      release: () => {
        this.#waiting.delete(grant);
        if (granted !== null) {
          this.#getUsage(granted).active--;
          if (!hasStarted) this.#getUsage(granted).total--;
        }
        granted = null;
        this.#reconcile();
      },
    };
  }

  /** Ends each process once it is idle. A later reservation starts them again. */
  endIdle(): void {
    if (this.#phase === 'serving') this.#phase = 'unused';
    // An unused pool offers its full size, or no reservation would ever start it again.
    this.#offeredProcesses = this.#options.size;
    this.#reconcile();
  }

  /** Resolves when the processes are gone. */
  async close(): Promise<void> {
    this.#phase = 'closed';
    this.drain();
    this.#load.reject(new Error('was still being loaded when the worker stopped'));
    this.#withdrawalTimer?.cancel();
    for (const grant of this.#waiting) grant(null);
    for (const { timer } of this.#entries) timer?.cancel();

    const processes = this.#entries.flatMap(({ process, predecessor }) => [process, predecessor]);
    for (const process of processes) process?.end();
    const ended = Promise.all(processes.map((process) => process?.ended));
    await waitAtMost(this.#options.clock, KILL_WAIT_MS, ended);
    this.#reaper.close();
  }

  get #isNeeded(): boolean {
    return this.#phase === 'serving' || this.#waiting.size > 0;
  }

  /** Starts, ends and hands out processes. Called after every change. */
  #reconcile(): void {
    if (this.#phase === 'closed') return;

    for (const entry of this.#entries) this.#reconcileEntry(entry);
    for (const grant of this.#waiting) {
      const process = this.#findEmptiest();
      if (process === null) break;
      grant(process);
    }

    if (this.#names !== null) this.#updateOffer('later');
  }

  #reconcileEntry(entry: PoolEntry): void {
    const { process } = entry;
    // With one slot, the successor waits for the exit: a GPU may have room for only one model.
    const canBeReplacedEarly = process !== null && process.slots > 1 && this.#isSpent(process);
    if (canBeReplacedEarly && entry.predecessor === null) {
      entry.predecessor = process;
      entry.process = null;
    }

    if (entry.predecessor !== null) this.#endIfIdle(entry.predecessor);
    if (entry.process === null) {
      const isPausing = entry.timer !== null;
      if (this.#isNeeded && !isPausing) this.#startProcess(entry);
    } else if (!this.#isNeeded || this.#isSpent(entry.process)) {
      this.#endIfIdle(entry.process);
    }
  }

  #endIfIdle(process: HandlerProcess): void {
    if (this.#getUsage(process).active === 0) process.end();
  }

  #getUsage(process: HandlerProcess): Usage {
    return this.#usage.get(process) as Usage;
  }

  /** A spent process takes no more attempts, and is replaced. */
  #isSpent(process: HandlerProcess): boolean {
    return process.isRetired || this.#getUsage(process).total >= this.#options.maxTasks;
  }

  /** The process with the most free slots, or null if none takes an attempt. */
  #findEmptiest(): HandlerProcess | null {
    let emptiest: HandlerProcess | null = null;
    let mostFree = 0;
    for (const { process } of this.#entries) {
      if (process === null || !process.isReady || this.#isSpent(process)) continue;
      const free = process.slots - this.#getUsage(process).active;
      if (free > mostFree) {
        emptiest = process;
        mostFree = free;
      }
    }
    return emptiest;
  }

  /**
   * Whether a process counts towards the capacity that is offered to the cluster. A spent process
   * with one slot still counts: its last task occupies that slot, so no further task is sent.
   */
  #isOffered(process: HandlerProcess | null): boolean {
    return process?.isReady === true && (process.slots === 1 || !this.#isSpent(process));
  }

  /**
   * Updates the capacity that is offered to the cluster. An increase is announced at once. A
   * decrease is announced only if it still applies after WITHDRAW_MS.
   */
  #updateOffer(decrease: 'now' | 'later'): void {
    const { clock, size, onChange } = this.#options;
    const ready = this.#isNeeded
      ? this.#entries.filter(({ process }) => this.#isOffered(process)).length
      : size;
    const isLess = ready < this.#offeredProcesses;
    if (isLess && decrease === 'later') {
      this.#withdrawalTimer ??= clock.after(WITHDRAW_MS, () => this.#updateOffer('now'));
      return;
    }

    this.#withdrawalTimer?.cancel();
    this.#withdrawalTimer = null;
    if (ready === this.#offeredProcesses) return;

    this.#offeredProcesses = ready;
    onChange();
    if (isLess) {
      for (const grant of this.#waiting) grant(null);
    }
  }

  #startProcess(entry: PoolEntry): void {
    const options = { ...this.#options, createLauncher: () => this.#createLauncher() };
    const process = new HandlerProcess(options, {
      onReady: (ready) => this.#onReady(ready),
      onRetired: () => this.#reconcile(),
    });
    this.#usage.set(process, { active: 0, total: 0 });
    entry.process = process;
    void process.ended.then((cause) => this.#onEnded(entry, process, cause));
  }

  async #createLauncher(): Promise<ProcessLauncher> {
    const { isolation } = this.#options;
    // Launchers poll real processes, even under the clock of a test.
    const clock = systemClock;
    try {
      const namespace = isolation === 'namespace';
      if (isLinux && isolation !== 'group')
        return await Supervisor.start({ namespace, maxOpenFiles: null, clock });
    } catch (error) {
      if (isolation !== null) throw error;
    }
    return ProcessGroup.start(this.#reaper, clock);
  }

  #onReady(ready: Ready): void {
    if (this.#names === null) this.#onFirstReady(ready);

    for (const name of this.#names ?? []) {
      if (!ready.names.includes(name))
        throw new Error(`the file no longer has the handler '${name}': restart the worker`);
      if (ready.batches.has(name) !== this.#batches.has(name))
        throw new Error(`the file has changed whether '${name}' is batched: restart the worker`);
    }
    this.#reconcile();
  }

  #onFirstReady(ready: Ready): void {
    const { names, slots, batches } = ready;
    const { size, clock } = this.#options;
    this.#names = names;

    // Waiting items get slots of their own, so that they leave room for the other handlers.
    let extraSlots = size * (slots - 1);
    for (const [name, limits] of batches) {
      this.#batches.set(
        name,
        new ProcessBatches(name, limits, clock, () => this.#reserveProcess()),
      );
      extraSlots += getMaxAttempts(ready, name, size);
    }

    const getLimit = (name: string) => getMaxAttempts(ready, name, this.#offeredProcesses);
    this.#load.resolve({
      names,
      schemas: {},
      batchSizes: Object.fromEntries([...batches].map(([name, limits]) => [name, limits.size])),
      extraSlots,
      // This is a getter, because the limits follow the offer as processes come and go.
      get concurrency() {
        return Object.fromEntries(names.map((name) => [name, getLimit(name)]));
      },
    });
  }

  #onEnded(entry: PoolEntry, process: HandlerProcess, { message }: Error): void {
    const { file, logger } = this.#options;
    const hasSuccessor = entry.predecessor === process;
    if (hasSuccessor) entry.predecessor = null;
    else entry.process = null;

    if (this.#phase === 'closed') return;
    if (this.#names === null) {
      this.#load.reject(new Error(`could not be loaded: ${message}`));
      void this.close();
      return;
    }

    const mayRestartAtOnce = hasSuccessor || process.tasks > 0 || process.wasEndedByWorker;
    if (mayRestartAtOnce) {
      entry.pauseMs = 0;
      if (!process.wasEndedByWorker)
        logger.log('warn', 'a process for handlers has ended, and is replaced', {
          file,
          error: message,
        });
    } else {
      this.#pauseBeforeRestart(entry, message);
    }

    this.#reconcile();
  }

  #pauseBeforeRestart(entry: PoolEntry, error: string): void {
    const { file, clock, logger } = this.#options;
    entry.pauseMs = Math.min(MAX_RESTART_MS, Math.max(MIN_RESTART_MS, 2 * entry.pauseMs));
    logger.log(
      'error',
      'a process for handlers ended before its first task, and is started again after a pause',
      { file, pauseMs: entry.pauseMs, error },
    );
    entry.timer = clock.after(entry.pauseMs, () => {
      entry.timer = null;
      this.#reconcile();
    });
  }
}

/** How many attempts of a handler a pool takes at once, if it has this number of processes. */
function getMaxAttempts({ slots, batches, concurrency }: Ready, name: string, processes: number) {
  if (processes === 0) return 0;

  const ownLimit = Object.hasOwn(concurrency, name) ? concurrency[name] : undefined;
  const batch = batches.get(name);
  if (batch === undefined) return Math.min(processes * slots, ownLimit ?? MAX_CONCURRENCY);

  // While a process is busy, its next batch fills up. A handler with many groups can ask for more.
  return Math.min(ownLimit ?? processes * (slots + 1) * batch.size, MAX_CONCURRENCY);
}
