/**
 * Real tokens on a ServiceCluster, which is a real manager with fake workers in virtual time. The
 * calls go directly to the handlers, so they are not checked at the door. tokens.test.ts and
 * teams.test.ts check that door.
 */
import type { CallContext } from '../../../src/manager/api/api.ts';
import type { Caller } from '../../../src/manager/shared/roles.ts';
import type { Role } from '../../../src/model/access/credentials.ts';
import { nodeId, taskId } from '../../../src/model/ids.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { RELEASE_MARK } from '../../../src/model/worker-features.ts';
import type { ServiceCluster } from '../services/service-cluster.ts';

export const handler = (name: string) => ({ type: 'handler', name }) as const;
export const program = (...argv: string[]) => ({ type: 'exec', argv }) as const;

/** The context of the calls that are made with a token. */
export type Holder = Partial<CallContext> & { readonly caller: Caller };

export async function createToken(
  cluster: ServiceCluster,
  name: string,
  role: Role,
  limits: { readonly queues?: string[]; readonly labels?: object } = {},
): Promise<Holder> {
  const body = { name, role, secret: name.padEnd(40, 'x'), ...limits };
  const { id } = await cluster.call('createToken', { body });
  const { queues } = limits;
  const caller = { name, role, token: id, boundTo: null, authorization: null };
  return { caller: { ...caller, ...(queues && { queues }) } };
}

export const revoke = (cluster: ServiceCluster, { caller }: Holder) =>
  cluster.call('revokeToken', { params: { id: caller.token } });

/** The fields with which a worker offers these handlers, and also programs. */
export const offering = (...handlers: string[]) => ({
  capabilities: { programs: true, containers: true, handlers, features: [RELEASE_MARK] },
});

/** The registration of a new worker that claims to hold every attempt of the node. */
export function toRegistration(cluster: ServiceCluster, id: string, fields: object = {}) {
  const attempts = [...(cluster.state.nodes.get(nodeId(id))?.assigned.values() ?? [])];
  return {
    id,
    ...offering(),
    labels: { zone: 'a' },
    capacity: { cpuMillis: 0, memoryMiB: 0, slots: 20 },
    incarnation: `${id}.1`,
    held: attempts.map((task) => ({ taskId: task.id, epoch: task.status.epoch })),
    ...fields,
  };
}

/** Starts a fake worker whose node belongs to the token. */
export async function joinAs(
  cluster: ServiceCluster,
  id: string,
  holder: Holder,
  fields: object = {},
): Promise<void> {
  await cluster.call('registerNode', { body: toRegistration(cluster, id, fields) }, holder);
  await cluster.join(id, 'a', 20, fields);
}

/** Lets the worker of a running handler send this item about its attempt. */
export async function reportOn(cluster: ServiceCluster, id: string, item: object): Promise<void> {
  const { status } = must(cluster.state.tasks.get(taskId(id)), 'the task is unfinished');
  const worker = must(cluster.workers.get(status.nodeId ?? ''), 'the task has a worker');
  await cluster.report(worker, [{ taskId: id, epoch: status.epoch, ...item }]);
}

/** Lets a running handler start a child for each of these handlers. Returns the children's ids. */
export async function startChildren(cluster: ServiceCluster, id: string, ...names: string[]) {
  const children = names.map((name) => ({ run: handler(name), maxAttempts: 1 }));
  const write = { seq: 1, entries: [{ kind: 'children', name: 'c', children }], values: [] };
  await reportOn(cluster, id, { state: 'running', progress: null, write });
  await cluster.elapse(200);

  const [workflow] = cluster.state.histories.children.get(taskId(id)) ?? [];
  return names.map((_, index) => `${must(workflow, 'the children exist').id}:${index}`);
}
