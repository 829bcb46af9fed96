import type { Task } from '../../src/model/task.ts';
import { SimRandom } from '../support/simulated/random.ts';
import { getPlan, type Plan } from './profiles.ts';
import type { WorkInput } from './workload.ts';
import type { Planted, SimManager } from './world/box.ts';
import { World } from './world/world.ts';

const CONTEXT = { forwarded: false, caller: null, signal: new AbortController().signal };

/**
 * A scripted scenario in a cluster without clients. The only faults are those that `play` injects.
 * Each `name` and `seed` gives a different cluster.
 */
export class Scenario {
  readonly world: World;
  readonly random: SimRandom;

  constructor(name: string, seed: number, plan: Partial<Plan>, planted: Planted = {}) {
    this.random = new SimRandom(seed, name);
    const drawn = getPlan(seed, this.random.fork('plan'), 'quiet', 5000);
    this.world = new World(
      { ...drawn, clients: 0, unordered: false, ...plan },
      this.random.fork('world'),
      { planted },
    );
  }

  /** Resolves with the result of `play`. Rejects as soon as a checker fails. */
  async run<Outcome>(play: () => Promise<Outcome>): Promise<Outcome> {
    const { scheduler } = this.world;
    const outcomes: Outcome[] = [];

    scheduler.at(0, null, 'start', () => {
      this.world.start();
      play().then(
        (outcome) => outcomes.push(outcome),
        (error: unknown) => scheduler.breakWith(error),
      );
    });
    await scheduler.run(() => outcomes.length > 0);
    return outcomes[0] as Outcome;
  }

  /** The leader, once its leadership has started. */
  get leader(): SimManager | null {
    const { leader } = this.world;
    return leader?.replica?.leadership == null ? null : leader;
  }

  task(id: string): Task | undefined {
    const state = this.leader?.replica?.state;
    return state === undefined ? undefined : state.tasks.get(id as never);
  }

  /** Waits for every worker, then submits a task and waits until it runs. */
  async begin(id: string, input: WorkInput): Promise<Task> {
    const { workers } = this.world.plan;
    await this.until('the nodes', () => this.leader?.replica?.state.nodes.size === workers);

    const body = { id, run: { type: 'handler', name: 'work', input } };
    const submitted = this.leader?.server.handlers?.submitTask(
      { params: {}, query: {}, body } as never,
      CONTEXT,
    );
    await this.until('the task runs', () => this.task(id)?.status.state === 'running');
    await submitted;
    return this.task(id) as Task;
  }

  /** The equivalent of `quorate nodes delete`. */
  async removeNode(id: string): Promise<void> {
    await this.leader?.server.handlers?.removeNode(
      { params: { id }, query: {}, body: null } as never,
      CONTEXT,
    );
  }

  async until<Value>(what: string, look: () => Value | null | undefined | false): Promise<Value> {
    for (let waitedMs = 0; ; waitedMs += 10) {
      const found = look();
      if (found !== null && found !== undefined && found !== false) return found;
      if (waitedMs > 60_000) throw new Error(`waited a minute of virtual time for ${what}`);
      await this.world.scheduler.sleep(10);
    }
  }
}
