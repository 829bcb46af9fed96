/** Compares what clients were promised, what handlers did, and what the cluster has recorded. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { TaskView } from '../../../src/client/index.ts';
import type { Release } from './machine.ts';

/** One line of the ledger: a handler or the body of a step has run. */
export interface Effect {
  readonly taskId: string;
  readonly epoch: number;
  readonly name: string;
  readonly release: Release;
}

export interface Expectation {
  readonly value: unknown;
  /** The names of its effects, in order. */
  readonly effects: readonly string[];
}

type Entry = Effect & { readonly line: number };
type Attempt = TaskView['attempts'][number];

export class Ledger {
  /** The acknowledged tasks, by id. */
  readonly expected = new Map<string, Expectation>();
  readonly #path: string;
  /** `from` and `to` are the ledger's lengths before and after each restart. */
  readonly #restarts: { node: RegExp; from: number; to: number }[] = [];

  constructor(folder: string) {
    this.#path = join(folder, 'ledger');
  }

  #readLines(): string[] {
    return existsSync(this.#path) ? readFileSync(this.#path, 'utf8').split('\n').slice(0, -1) : [];
  }

  /** The effects so far, by task id. */
  read(): Map<string, Entry[]> {
    const byTask = new Map<string, Entry[]>();
    for (const [line, text] of this.#readLines().entries()) {
      const effect: Entry = { ...JSON.parse(text), line };
      byTask.set(effect.taskId, [...(byTask.get(effect.taskId) ?? []), effect]);
    }
    return byTask;
  }

  /**
   * EXCUSE(interrupted-by-an-upgrade): attempts on the matching nodes may be interrupted while
   * `restart` runs, and only then.
   */
  async allowInterruptions(node: RegExp, restart: () => Promise<void>): Promise<void> {
    const from = this.#readLines().length;
    await restart();
    this.#restarts.push({ node, from, to: this.#readLines().length });
  }

  /** Whether the attempt was given up, and its node restarted between these two lines. */
  #wasInterrupted({ outcome, nodeId }: Attempt, first: number, repeat: number): boolean {
    return (
      outcome === 'released' &&
      this.#restarts.some(({ node, from, to }) => node.test(nodeId) && first < to && from <= repeat)
    );
  }

  /** `tasks` are all jobs of the cluster, after the last has ended. `repeats` counts effects. */
  judge(tasks: readonly TaskView[]): { faults: string[]; repeats: number } {
    const byTask = this.read();
    const ids = new Set(tasks.map(({ id }) => id));
    const faults = [...new Set([...this.expected.keys(), ...byTask.keys()])]
      .filter((id) => !ids.has(id))
      .map((id) => `${id} is lost`);

    let repeats = 0;
    for (const { id, state, result, attempts } of tasks) {
      const effects = byTask.get(id) ?? [];
      const found = {
        value: result?.value,
        effects: [...new Set(effects.map(({ name }) => name))],
      };
      // Children and the runs of schedules have no expectation.
      if (state !== 'succeeded' || !isDeepStrictEqual(found, this.expected.get(id) ?? found))
        faults.push(`${id} is ${state} (${result?.error}) with ${JSON.stringify(found)}`);

      for (const { outcome, reason } of attempts)
        if (outcome === 'failed' || outcome === 'lost')
          faults.push(`${id} has a ${outcome} attempt: ${reason}`);

      for (const { name, epoch, line } of effects) {
        const repeat = effects.find((each) => each.name === name && each.line > line);
        if (repeat === undefined) continue;
        repeats += 1;
        const attempt = attempts.find((each) => each.epoch === epoch);
        if (attempt === undefined || !this.#wasInterrupted(attempt, line, repeat.line))
          faults.push(`${id} has repeated '${name}' after ${JSON.stringify(attempt)}`);
      }
    }
    return { faults, repeats };
  }

  /** When the attempts that had an effect were assigned, which is where a rate limit applies. */
  listStarts(tasks: readonly TaskView[]): number[] {
    const byTask = this.read();
    return tasks.flatMap(({ id, attempts }) =>
      attempts
        .filter(({ epoch }) => byTask.get(id)?.some((effect) => effect.epoch === epoch))
        .map(({ assignedAt }) => assignedAt),
    );
  }
}
