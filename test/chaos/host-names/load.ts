/** Submits tasks, and remembers which of them were acknowledged. */
import { type Cluster, until } from './cluster.ts';
import type { Machine } from './network.ts';

const SUBMIT_EVERY_MS = 1000;

export class Load {
  readonly #cluster: Cluster;
  readonly #acknowledged: string[] = [];
  readonly #timer: NodeJS.Timeout;
  #submitted = 0;

  /** Sends each task to the next manager, whether or not that manager is running. */
  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    const { managers } = cluster;
    this.#timer = setInterval(
      () => void this.submit(managers[this.#submitted % managers.length] as Machine),
      SUBMIT_EVERY_MS,
    );
  }

  /** Resolves with null if the manager has acknowledged the task, and otherwise with the reason. */
  async submit(manager: Machine): Promise<string | null> {
    this.#submitted += 1;
    const id = `task-${this.#submitted}`;
    const body = { id, run: { type: 'handler', name: 'ping' }, maxAttempts: 20 };
    const result = await this.#cluster.call(manager, 'submitTask', { body });
    if (result.kind !== 'ok') return `${manager.name} refuses a write: ${JSON.stringify(result)}`;

    this.#acknowledged.push(id);
    return null;
  }

  /** Resolves with the number of acknowledged tasks, when all of them have succeeded. */
  async finish(): Promise<number> {
    clearInterval(this.#timer);
    for (const id of this.#acknowledged) await until(() => this.#checkTask(id), 60_000);
    return this.#acknowledged.length;
  }

  async #checkTask(id: string): Promise<string | null> {
    const manager = this.#cluster.managers.find((machine) =>
      this.#cluster.isRunning(machine),
    ) as Machine;
    const result = await this.#cluster.call(manager, 'getTask', { params: { id } });
    if (result.kind === 'rejected' && result.problem.code === 'taskNotFound')
      throw new Error(`${id} was acknowledged, and is lost`);

    const hasSucceeded = result.kind === 'ok' && result.response.state === 'succeeded';
    return hasSucceeded ? null : `${id} has not succeeded: ${JSON.stringify(result)}`;
  }
}
