/** Three managers in virtual time, and a node whose reports the test writes by hand. */

import { findTask } from '../../../src/cluster/queries/views.ts';
import type { ApiHandlers, CallContext } from '../../../src/manager/api/api.ts';
import { nodeId, session, taskId } from '../../../src/model/ids.ts';
import { must } from '../../../src/model/util/invariant.ts';
import type { BulkRoute } from '../../../src/protocol/routes/tasks.ts';
import type { JsonRoute } from '../../../src/protocol/routes.ts';
import { item, VERSION_10 } from '../cluster/replicas.ts';
import type { Entry } from '../cluster/story.ts';
import { VirtualCluster, type VirtualClusterOptions } from './virtual-cluster.ts';

export const run = { type: 'handler', name: 'work' } as const;

export const DURING_UPGRADE = { version: VERSION_10 } as const;

export async function openStory(
  options: VirtualClusterOptions = {},
  capacity: { slots?: number } = {},
) {
  const sim = await VirtualCluster.open({ managers: 3, ...options });
  const node = await sim.wait(sim.register(sim.leader, 'n', capacity));

  const call = <Name extends JsonRoute>(
    name: Name,
    input: object,
    context?: Partial<CallContext>,
  ) => sim.wait(sim.call(sim.leader, name, input, context)) as ReturnType<ApiHandlers[Name]>;
  const find = (id: string) =>
    findTask(sim.leader.replica.state, taskId(id), sim.leader.replica.finished);
  const getStatus = (id: string) => must(find(id), `${id} exists`).status;

  async function report(
    id: string,
    state: 'running' | 'succeeded' | 'failed' | 'cancelled',
    fields = {},
    details = {},
  ) {
    await sim.until(() => ['assigned', 'running'].includes(getStatus(id).state), `${id} starts`);
    const failure = { error: `secret error of ${id}`, nonRetryable: true };
    const result = state === 'failed' ? failure : { value: `secret result of ${id}` };
    const items = [
      { ...item(id, getStatus(id).epoch, state, { ...result, ...details }), ...fields },
    ];
    const from = { nodeId: nodeId('n'), session: session(node.session) };
    await sim.wait(sim.leader.replica.propose([{ type: 'report', ...from, items }], 0));
  }
  const append = (id: string, entry: Entry, seq = 1) =>
    report(id, 'running', { write: { seq, entries: [entry], values: [] } });

  /** Repeats a bulk change with its cursor until nothing is left, and returns the last response. */
  async function changeAll(route: BulkRoute, body: object, context?: Partial<CallContext>) {
    let last = await call(route, { body }, context);
    while (last.cursor !== null)
      last = await call(route, { body: { ...body, cursor: last.cursor } }, context);
    return last;
  }

  async function failOver(): Promise<void> {
    sim.crash(sim.leader);
    await sim.until(() => sim.leading?.replica.leadership != null, 'a new leader');
  }
  return { sim, call, find, getStatus, report, append, changeAll, failOver };
}
