/**
 * Measures the CPU and memory of the programs and containers that run on this worker. It works only
 * when the report to the leader or a scrape of the metrics asks for figures. Starting and ending a
 * task cost nothing, and a task that is younger than a second is never measured.
 */
import type { AttemptUsage } from '../../model/tasks/usage.ts';
import type { MonotonicTime } from '../../model/time.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { type Clock, waitAtMost } from '../../shared/clock.ts';
import type { ResourceSample } from '../resources/cgroups.ts';
import type { Attempt } from './attempt.ts';

/** The kernel counts in ticks, so a shorter time gives no meaningful share of a core. */
const MIN_INTERVAL_MS = 1000;
/** How long a caller waits for a slow container engine, before it gets the previous figures. */
const MAX_WAIT_MS = 2000;
/** Older figures count as unavailable. */
const MAX_AGE_MS = 60_000;
/** How many attempts are measured at once. Other work of the event loop runs in between. */
const CONCURRENCY = 16;

type Measured = Pick<Attempt, 'assignment' | 'run' | 'startedAt'>;

interface Reading {
  readonly at: MonotonicTime;
  /** The last counter of processor time that could be read, and when that was. */
  readonly counter: { readonly cpuMs: number; readonly at: MonotonicTime };
  readonly used: AttemptUsage['used'];
}

export interface MeasuredAttempt {
  readonly assignment: Assignment;
  /** Undefined if the attempt cannot be measured. */
  readonly used: AttemptUsage['used'];
}

export class TaskMeter {
  readonly #listAttempts: () => Iterable<Measured>;
  readonly #clock: Clock;
  readonly #readings = new WeakMap<Measured, Reading>();
  /**
   * The attempts whose measurement is under way, so that requests to a stuck engine do not pile up.
   */
  readonly #pending = new Set<Measured>();

  constructor(listAttempts: () => Iterable<Measured>, clock: Clock) {
    this.#listAttempts = listAttempts;
    this.#clock = clock;
  }

  /** Returns the attempts that have been measured, or that cannot be. Never rejects. */
  async measure(): Promise<MeasuredAttempt[]> {
    const nowMs = this.#clock.nowMs();
    const due = [...this.#listAttempts()].filter((attempt) => this.#isDue(attempt, nowMs));
    for (const attempt of due) this.#pending.add(attempt);
    if (due.length > 0) await waitAtMost(this.#clock, MAX_WAIT_MS, this.#readAll(due));

    return [...this.#listAttempts()].flatMap((attempt) => {
      const reading = this.#readings.get(attempt);
      if (reading === undefined) return [];
      const isStale = this.#clock.nowMs() - reading.at > MAX_AGE_MS;
      return { assignment: attempt.assignment, used: isStale ? undefined : reading.used };
    });
  }

  #isDue(attempt: Measured, nowMs: MonotonicTime): boolean {
    const isMeasurable =
      attempt.assignment.run.type !== 'handler' && attempt.run?.measure !== undefined;
    if (!isMeasurable || this.#pending.has(attempt)) return false;

    const lastReadAt = this.#readings.get(attempt)?.at ?? attempt.startedAt;
    return nowMs - lastReadAt >= MIN_INTERVAL_MS;
  }

  /** Several loops take attempts from `due`, until it is empty. */
  #readAll(due: Measured[]): Promise<unknown> {
    // Measure programs first, so that they do not wait behind the containers of a stuck engine.
    // They are sorted to the end, because `pop` takes from there.
    const rank = ({ assignment }: Measured): number => (assignment.run.type === 'exec' ? 1 : 0);
    due.sort((a, b) => rank(a) - rank(b));

    const runLoop = async (): Promise<void> => {
      for (let attempt = due.pop(); attempt !== undefined; attempt = due.pop()) {
        await this.#read(attempt);
        await new Promise<void>((resolve) => this.#clock.soon(resolve));
      }
    };
    return Promise.all(Array.from({ length: Math.min(CONCURRENCY, due.length) }, runLoop));
  }

  /** A sample is undefined if nothing runs at the moment, and null if it could not be taken. */
  async #read(attempt: Measured): Promise<void> {
    const sample = await attempt.run?.measure?.()?.catch(() => null);
    this.#pending.delete(attempt);
    if (sample === undefined) {
      this.#readings.delete(attempt);
      return;
    }

    const at = this.#clock.nowMs();
    const before = this.#readings.get(attempt)?.counter ?? { cpuMs: 0, at: attempt.startedAt };
    if (sample === null) {
      this.#readings.set(attempt, { at, counter: before, used: undefined });
      return;
    }

    const counter = { cpuMs: sample.cpuMs, at };
    this.#readings.set(attempt, { at, counter, used: toUsed(sample, before, at) });
  }
}

/** The largest amount that the schema of a usage report accepts. */
const MAX_REPORTED_MIB = 2 ** 40;

const toMiB = (bytes: number): number =>
  Math.min(MAX_REPORTED_MIB, Math.max(0, Math.ceil(bytes / 2 ** 20)));

/**
 * The CPU counter falls if an instance was restarted in place or has lost a process. The usage then
 * counts as zero.
 */
const toUsed = (sample: ResourceSample, before: Reading['counter'], at: MonotonicTime) => ({
  cpuMillis: Math.max(0, Math.round((1000 * (sample.cpuMs - before.cpuMs)) / (at - before.at))),
  memoryMiB: toMiB(sample.memoryBytes),
  anonymousMiB: toMiB(Math.min(sample.anonymousBytes, sample.memoryBytes)),
});
