import { type QuorateClient, QuorateError } from '../../../src/client/index.ts';
import type { TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import type { HandlerContext } from '../../../src/worker/index.ts';
import { fail } from '../../support/simulated/failure.ts';
import type { SimRandom } from '../../support/simulated/random.ts';
import type { WorkflowChecker } from '../checkers/workflows.ts';

const QUEUE = 'flows';
const EXPECTED_ERRORS =
  /^(taskNot|taskFinished|taskConflict|workflowNotFound|dependencyNotFound|retryRejected|uniqueConflict)/;

/** Submits random graphs, arrays and dependent tasks, and cancels, retries and deletes their parts. */
export class GraphWorkload {
  readonly #name: string;
  readonly #client: QuorateClient;
  readonly #random: SimRandom;
  readonly #ids: string[] = [];
  #count = 0;

  constructor(name: string, client: QuorateClient, random: SimRandom) {
    this.#name = name;
    this.#client = client;
    this.#random = random;
  }

  async operate(): Promise<void> {
    try {
      await this.#operate();
    } catch (error) {
      if (!(error instanceof QuorateError && EXPECTED_ERRORS.test(error.code))) throw error;
    }
  }

  async #operate(): Promise<unknown> {
    const [client, random] = [this.#client, this.#random];
    const recent = this.#ids.slice(-12);
    const weights = { graph: 3, task: 2, cancel: 1, retry: 4, delete: 1, purge: 2, read: 1 };
    const action = recent.length === 0 ? 'graph' : random.weighted(weights);

    if (action === 'graph' || action === 'task') {
      const id = `wf-${this.#name}-${this.#count++}`;
      this.#ids.push(id);
      if (action === 'task') return client.submit(this.#drawTask(id, id, recent));

      const names = Array.from({ length: random.between(2, 6) }, (_, index) => `t${index}`);
      // A member depends on earlier members, and one time in ten may depend on the latest other
      // task.
      const tasks = names.map((name, index) =>
        this.#drawTask(id, name, [
          ...names.slice(0, index),
          ...recent.slice(random.chance(0.9) ? 99 : -1),
        ]),
      );
      this.#ids.push(...names.map((name) => `${id}:${name}`));
      return client.workflows.submit({ id, tasks: tasks.reverse(), failFast: random.chance(0.2) });
    }

    const id = random.pick(recent);
    if (action === 'cancel') return client.cancel(id, { force: random.chance(0.3) });
    if (action === 'retry')
      return client.retry(id, {
        dependents: random.chance(0.5),
        afterRollback: random.chance(0.8),
      });
    if (action === 'delete') return client.deleteTask(id);
    if (action === 'purge')
      return client.purgeTasks(0, {
        kind: 'all',
        queue: QUEUE,
        ...(random.chance(0.7) && { state: 'succeeded' }),
      });

    await client.explain(id);
    const { size, counts } = await client.workflows.get(id);
    const values = Object.values(counts);
    if (values.some((count) => count < 0) || values.reduce((sum, count) => sum + count) !== size)
      fail('workflows', `${id} has ${size} tasks, and the counts ${JSON.stringify(counts)}`);
    return null;
  }

  #drawTask(
    owner: string,
    id: string,
    candidates: readonly string[],
  ): TaskRequest & { id: string } {
    const random = this.#random;
    const input = {
      ms: random.pick([0, 0, 20, 100]),
      fate: random.weighted({ ok: 8, fail: 1, failFirst: 1 }),
      ...(random.chance(0.3) && { padding: `${owner} `.padEnd(2100, id) }),
    };
    const chosen = candidates.filter(() => random.chance(1.5 / (candidates.length + 1)));
    // Members of the same name share a key.
    const isKeyed = id !== owner && random.chance(0.3);

    return {
      id,
      run: { type: 'handler', name: 'work', input },
      queue: QUEUE,
      maxAttempts: random.between(1, 3),
      backoff: { delay: 20 },
      stopTimeout: 50,
      dependsOn: chosen.map((dependency) => ({
        id: dependency,
        on: random.weighted({
          succeeded: 10,
          succeededOrSkipped: 1,
          failed: 2,
          ranAndFailed: 1,
          finished: 2,
          always: 2,
        }),
      })),
      allowFailure: random.chance(0.1),
      ...(random.chance(0.15)
        ? {
            array: {
              ...(random.chance(0.7)
                ? { from: 1, to: random.between(1, 4) }
                : { matrix: { A: ['1', '2'].slice(random.between(0, 2)), B: ['3', '4'] } }),
              maxParallel: random.between(1, 2),
            },
          }
        : isKeyed && {
            unique: { key: id, onConflict: random.pick(['ignore', 'replace', 'coalesce']) },
          }),
    };
  }
}

/** A task gets a result for each dependency, with the value that it returned, whatever was purged. */
export async function checkResults(
  checker: WorkflowChecker,
  context: HandlerContext,
): Promise<void> {
  const workflow = context.taskId.split(':')[0];
  const results = await context.results().catch((error) => {
    if (error.code !== 'resultPurged') throw error;
    if (error.message.includes(` ${workflow}:`)) fail('results', `${context.taskId}: ${error}`);
    return null;
  });
  if (results === null) return;

  const actual = results.map(({ id }) => id);
  const expected = checker.expectResults(context.taskId);
  if (actual.join() !== expected.join())
    fail('results', `${context.taskId} gets the results of ${actual}, and not of ${expected}`);

  for (const { id, state, value } of results)
    if (state === 'succeeded' && value === null)
      fail('results', `${context.taskId} does not get the result of ${id}`);
}
