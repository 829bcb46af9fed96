/**
 * The commands that clients and a worker would cause, for several kinds of work. A load gets the
 * numbers of the orders that arrive together: a single order at a slow pace, and many at a fast one.
 */
import { randomUUID } from 'node:crypto';
import type { Command, ReportItem } from '../../src/model/command.ts';
import { nodeId, scheduleId, type TaskId, taskId } from '../../src/model/ids.ts';
import type { HistoryWrite } from '../../src/model/steps/history.ts';
import type { AttemptResult } from '../../src/model/task.ts';
import { BLANK_SPEC, item, register, submit } from '../../test/support/cluster/replicas.ts';
import type { PacedCluster } from './paced-cluster.ts';

export type Load = (cluster: PacedCluster, orders: readonly number[]) => void;

const NODE = nodeId('w');
const SCHEDULE = scheduleId('report');
const LOG_LINE = 'Sent the confirmation of the order to the customer\n';

/** Adds the worker and the schedule that the loads need. */
export function prepare(cluster: PacedCluster): void {
  const schedule = {
    id: SCHEDULE,
    trigger: { type: 'every', everyMs: 1000 },
    overlap: 'allow',
    catchUp: 'latest',
    task: BLANK_SPEC,
  } as const;
  cluster.apply([
    register(NODE, { capacity: { slots: 1000 } }),
    { type: 'upsertSchedule', schedule, dueAt: Number.MAX_SAFE_INTEGER },
  ]);
}

/** Each task has a label, and about 300 bytes of input. */
function submitOrders(cluster: PacedCluster, orders: readonly number[]): TaskId[] {
  const ids: TaskId[] = [];
  const commands = orders.map((order) => {
    const rows = [1999, 499].map((price) => ({
      sku: randomUUID(),
      title: 'A plain item of an order, with a title',
      price,
      inStock: true,
    }));
    const input = { order, to: `user${order}@example.org`, rows };
    const id = taskId(randomUUID());
    ids.push(id);
    return submit(id, {
      run: { type: 'handler', name: 'work', input },
      labels: { order: `${order}` },
      maxAttempts: 1,
    });
  });
  cluster.apply(commands);
  return ids;
}

function report(cluster: PacedCluster, items: ReportItem[]): void {
  const session = cluster.state.nodes.get(NODE)?.session;
  cluster.apply([{ type: 'report', nodeId: NODE, session, items } as Command]);
}

type Write = Partial<HistoryWrite<never>>;

/** Runs the tasks. Each task makes these writes to its history, and then succeeds. */
function run(
  cluster: PacedCluster,
  ids: readonly TaskId[],
  writes: readonly Write[] = [],
  result: Partial<AttemptResult> = {},
): void {
  if (!ids.every((id) => cluster.state.tasks.has(id))) throw new Error('a task was rejected');
  cluster.apply([{ type: 'assign', pairs: ids.map((id) => ({ taskId: id, nodeId: NODE })) }]);
  const getEpoch = (id: TaskId): number => cluster.state.tasks.get(id)?.status.epoch ?? 0;

  for (const [index, parts] of writes.entries()) {
    const write = { seq: index + 1, entries: [], values: [], ...parts };
    report(
      cluster,
      ids.map((id) => ({ ...item(id, getEpoch(id), 'running'), write })),
    );
  }
  report(
    cluster,
    ids.map((id) => item(id, getEpoch(id), 'succeeded', { value: { sent: true }, ...result })),
  );
  if (ids.some((id) => cluster.state.tasks.has(id))) throw new Error('a task has not finished');
}

const STEPS = ['reserve', 'charge', 'ship'].map(
  (name): Write => ({ entries: [{ kind: 'step', name, payload: '{"ok":true}' }] }),
);
const CHUNKS = Array.from(
  { length: 10 },
  (): Write => ({ segments: [{ name: 'answer', chunks: ['"a few words "', '"and some more "'] }] }),
);

export const LOADS = {
  plain: (cluster, orders) => run(cluster, submitOrders(cluster, orders)),
  waiting: (cluster, orders) => void submitOrders(cluster, orders),
  steps: (cluster, orders) => run(cluster, submitOrders(cluster, orders), STEPS),
  stream: (cluster, orders) => run(cluster, submitOrders(cluster, orders), CHUNKS),
  logs: (cluster, orders) =>
    run(cluster, submitOrders(cluster, orders), [], { output: LOG_LINE.repeat(10) }),
  schedule: (cluster, orders) => {
    const ids = orders.map((order) => taskId(`${SCHEDULE}:${order}`));
    cluster.apply(ids.map((id) => ({ type: 'triggerSchedule', id: SCHEDULE, taskId: id })));
    run(cluster, ids);
  },
} satisfies Record<string, Load>;
