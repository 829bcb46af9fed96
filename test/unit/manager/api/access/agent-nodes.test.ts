/**
 * The node of an agent belongs to that agent, whichever token another worker has.
 *
 * An *agent* runs a manager and a worker together, and its token names that manager. In a refusal,
 * `retryAfterMs: null` tells the worker that waiting will not help.
 */

import type { Caller } from '../../../../../src/manager/shared/roles.ts';
import type { Role } from '../../../../../src/model/access/credentials.ts';
import type { NodeId } from '../../../../../src/model/ids.ts';
import t from '../../../../support/exact-tap.ts';
import { ServiceCluster } from '../../../../support/services/service-cluster.ts';

const OWNED_BY_AGENT = {
  code: 'nodeConflict',
  message: /belongs to the agent m1/,
  retryAfterMs: null,
};

/** A cluster without nodes, and three callers: the agent of m1, an admin and a worker. */
async function open() {
  const cluster = await ServiceCluster.open([]);
  const createCaller = async (id: string, role: Role, more = {}): Promise<Caller> => {
    const token = { id, name: id, role, hash: id, createdAt: 0, expiresAt: null, ...more };
    await cluster.sim.wait(cluster.sim.leader.replica.propose([{ type: 'putToken', token }], 1));
    return { name: id, role, boundTo: null, token: id, authorization: null };
  };

  /** `key` identifies the worker's disk, and `agent` says whether the worker is part of an agent. */
  const register = (
    caller: Caller,
    id: string,
    key: string,
    { agent }: { agent?: boolean } = {},
  ) => {
    const capacity = { cpuMillis: 0, memoryMiB: 0, slots: 1 };
    const body = { id, capacity, incarnation: `${key}.1`, held: [], agent };
    return cluster.call('registerNode', { body }, { caller });
  };

  const agent = await createCaller('agent', 'admin', { manager: 'm1' });
  const admin = await createCaller('admin', 'admin');
  const worker = await createCaller('worker', 'worker');
  return { cluster, createCaller, register, agent, admin, worker };
}

t.test("no worker gets an agent's node", async (t) => {
  // The node has the name of the agent's manager, or a name that the user has chosen.
  for (const id of ['m1', 'chosen']) {
    const { cluster, register, agent, admin, worker } = await open();
    const refuseAll = async (when: string) => {
      for (const caller of [worker, admin, agent])
        await t.rejects(
          register(caller, id, 'other', { agent: false }),
          OWNED_BY_AGENT,
          `${caller.name}, ${when}`,
        );
      await t.rejects(
        register(worker, id, 'other'),
        OWNED_BY_AGENT,
        `without the field agent, ${when}`,
      );
    };

    await register(agent, id, 'own', { agent: true });
    await refuseAll('while it runs');

    await cluster.elapse(15_000);
    t.equal(cluster.state.nodes.get(id as NodeId)?.state, 'lost');
    await refuseAll('while it is lost');

    const { session } = await register(agent, id, 'own', { agent: true });
    await cluster.call('leaveNode', { params: { id }, body: { session } }, { caller: agent });
    await refuseAll('after it has stopped');

    await t.resolves(register(agent, id, 'newdisk', { agent: true }));
    await cluster.call('removeNode', { params: { id } });
    await t.resolves(
      register(worker, id, 'other', { agent: false }),
      'an operator has freed the name',
    );
  }
});

t.test('an agent that succeeds a worker owns the name', async (t) => {
  const { cluster, register, agent, worker } = await open();
  const { session } = await register(worker, 'chosen', 'earlier', { agent: false });
  // That worker connects, and its process then ends.
  await cluster.sim.watch(cluster.sim.leader, 'chosen', session);
  cluster.sim.leader.replica.leadership?.watches.get('chosen' as NodeId)?.close();

  await register(agent, 'chosen', 'own', { agent: true });
  t.equal(cluster.state.access.nodeOwners.get('chosen' as NodeId)?.token.id, 'agent');
});

t.test('an agent claims only the node that it serves', async (t) => {
  const { register, agent, admin, worker } = await open();
  await register(agent, 'chosen', 'own', { agent: true });
  await t.resolves(register(worker, 'm1', 'first', { agent: false }));
  await t.resolves(register(admin, 'm1-2', 'second', { agent: false }));
});

t.test('a worker does not wait for a name that a connected admin serves', async (t) => {
  const { cluster, register, admin, worker } = await open();
  const { session } = await register(admin, 'w', 'first', { agent: false });

  await t.rejects(register(worker, 'w', 'second', { agent: false }), {
    message: /until it is lost/,
    retryAfterMs: 1000,
  });

  // A worker counts as connected once it watches its assignments.
  await cluster.sim.watch(cluster.sim.leader, 'w', session);
  await t.rejects(register(worker, 'w', 'second', { agent: false }), {
    message: /another connected worker serves node w/,
    retryAfterMs: null,
  });
});
