import { isLow, type NodeUsage, USAGE_INTERVAL_MS } from '../model/nodes/usage.ts';
import { type AttemptUsage, MAX_REPORTED_ATTEMPTS } from '../model/tasks/usage.ts';
import type { RegisterResponse } from '../protocol/schemas/workers.ts';
import { type Clock, pause } from '../shared/clock.ts';
import { CALL_TIMEOUT_MS, type ConnectionPort } from './connection/port.ts';
import type { ImageAdvisor } from './executors/docker/images/advisor.ts';
import type { TaskMeter } from './tasks/meter.ts';

/** A part of `PulledImages`, whose own type would make the public types depend on dockerode. */
interface OldImages {
  setAdvisor(advisor: ImageAdvisor): void;
  removeOld(): Promise<void>;
}

/**
 * Sends the leader what the machine and its tasks use, and asks which old images may be removed.
 */
export class UsageReporter {
  readonly measure: () => NodeUsage;
  readonly #tasks: TaskMeter;
  readonly #images: OldImages | null;
  readonly #clock: Clock;
  #intervalMs = USAGE_INTERVAL_MS;

  constructor(measure: () => NodeUsage, tasks: TaskMeter, images: OldImages | null, clock: Clock) {
    this.#tasks = tasks;
    this.measure = measure;
    this.#images = images;
    this.#clock = clock;
  }

  /** Runs until `signal` is aborted. A report that fails is not repeated. */
  async run(
    connection: ConnectionPort,
    leader: string,
    { id, session }: RegisterResponse,
    signal: AbortSignal,
  ): Promise<void> {
    let taskUsage: AttemptUsage[] = [];
    // One request does two things: it reports the usage, and asks about `images`. Nothing needs the
    // `unneeded` ones, and only older versions of services need the `older` ones.
    const report: ImageAdvisor['judge'] = async (images) => {
      const body = { session, items: [], usage: this.measure(), taskUsage, images };
      const input = { params: { id }, query: {}, body };
      const result = await connection.call(leader, 'reportNode', input, {
        timeoutMs: CALL_TIMEOUT_MS,
        signal,
      });
      if (result.kind !== 'ok') return { unneeded: [], older: [] };

      const { usageIntervalMs, unneededImages = [], olderImages = [] } = result.response;
      this.#intervalMs = usageIntervalMs ?? this.#intervalMs;
      return { unneeded: unneededImages, older: olderImages };
    };

    this.#images?.setAdvisor({
      judge: report,
      isDiskLow: () => isLow(this.measure().disks.images),
    });

    for (;;) {
      await pause(this.#clock, this.#intervalMs, signal);
      if (signal.aborted) return;
      taskUsage = (await this.#tasks.measure())
        .slice(0, MAX_REPORTED_ATTEMPTS)
        .map(({ assignment: { taskId, epoch }, used }) => ({
          taskId,
          epoch,
          ...(used && { used }),
        }));
      if (signal.aborted) return;

      // The regular report asks about no images. `removeOld` asks through the advisor.
      await report([]);
      // The end of a session must not wait for a slow engine.
      void this.#images?.removeOld();
    }
  }
}
