/** The cluster and the handlers of workflows.test.ts. */
import { defineHandlers, type HandlerContext, NonRetryableError } from '../../../src/index.ts';
import { createTestCluster, type TestCluster } from '../../../src/testing/index.ts';
import type { Test } from '../exact-tap.ts';

/** The time at which the virtual clock starts. */
export const START = 2e12;

/** A cluster whose handler `work` fails if the id of its task is in `failing`. */
export async function start(t: Test) {
  /** The task of each attempt of `work`, in order. */
  const started: string[] = [];
  /** The second at which each task last started. */
  const seconds: Record<string, number> = {};
  const failing = new Set<string>();
  const handlers = defineHandlers({
    async work(input: { sleep?: string; value?: unknown } | undefined, { taskId }: HandlerContext) {
      started.push(taskId);
      seconds[taskId] = (cluster.now() - START) / 1000;
      if (input?.sleep !== undefined) await cluster.sleep(input.sleep);
      if (failing.has(taskId)) throw new NonRetryableError('as ordered');
      return input?.value ?? taskId;
    },
    square: (_: undefined, { arrayIndex }: HandlerContext) => (arrayIndex as number) ** 2,
    async sum(_: undefined, { streamResults }: HandlerContext) {
      let total = 0;
      for await (const { value } of streamResults<number>()) total += value;
      return { total };
    },
    results: (_: undefined, { results }: HandlerContext) => results(),
    async split(count: number, { taskId }: HandlerContext): Promise<string> {
      const flow = cluster.client.workflow(`${taskId}:parts`);
      const parts = Array.from({ length: count }, (_, value) => flow.add('work', { value }));
      flow.add('sum', undefined, { id: 'sum', dependsOn: parts });
      return (await flow.submit()).id;
    },
  });

  const typed = await createTestCluster({ handlers, now: START, handlerWait: '1m' });
  const cluster = typed as unknown as TestCluster;
  t.teardown(() => cluster.close());
  const { client } = typed;
  const statesOf = (...ids: string[]) =>
    Promise.all(ids.map(async (id) => (await client.getTask(id)).state));
  return { cluster, client, started, seconds, failing, statesOf };
}
