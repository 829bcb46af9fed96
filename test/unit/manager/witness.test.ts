/**
 * A witness manager, on virtual time, with the real loop, Raft core, handlers and storage engine.
 */
import t from '../../exact-tap.js';
import type { ManagerConfig } from '../../../src/manager/shared/config.js';
import { type VirtualManager, VirtualCluster, succeeded } from './helpers.js';

const WITNESS = { managers: 3, witnesses: [3] };

const changed = (manager: VirtualManager, change: Partial<ManagerConfig>): void => {
  Object.assign(manager, { config: { ...manager.config, ...change } });
};

/** Keys of the state on its disk. */
async function stateOnDisk(manager: VirtualManager): Promise<string[]> {
  const keys: string[] = [];
  for await (const [key] of manager.replica.storagePort.scanState({
    gte: '',
    lt: '~',
    limit: 1000,
    reverse: false,
  }))
    keys.push(key);
  return keys;
}

t.test(
  'a witness forwards every request to the leader, never leads, and reports when there is no leader',
  async (t) => {
    const sim = await VirtualCluster.open(WITNESS);
    const witness = sim.manager(3);
    const first = sim.leader;
    t.not(first, witness);
    const sendRequest = (
      name: Parameters<VirtualCluster['call']>[1],
      input: Parameters<VirtualCluster['call']>[2],
    ) => sim.wait<unknown>(sim.call(witness, name, input));

    t.match(await sim.wait(sim.submit(witness, { id: 'a' })), { id: 'a', state: 'pending' });
    t.match(
      await sendRequest('submitTasks', {
        body: [{ id: 'b', run: { type: 'handler', name: 'work' } }],
      }),
      { results: [{ id: 'b', state: 'pending' }] },
    );
    const { session } = await sim.wait(sim.register(witness, 'n1', { slots: 1 }));
    for (const consistency of ['linearizable', 'stale']) {
      t.match(
        await sendRequest('getTask', { params: { id: 'a' }, query: { consistency } }),
        { id: 'a' },
        `${consistency}: a task`,
      );
      t.match(
        await sendRequest('listTasks', { query: { consistency } }),
        { tasks: [{ id: 'a' }, { id: 'b' }] },
        `${consistency}: tasks`,
      );
      t.match(
        await sendRequest('getNode', { params: { id: 'n1' }, query: { consistency } }),
        { id: 'n1', state: 'ready' },
        `${consistency}: a node`,
      );
      t.match(
        await sendRequest('listNodes', { query: { consistency } }),
        { nodes: [{ id: 'n1' }] },
        `${consistency}: nodes`,
      );
      t.equal(
        await sim.codeOf(
          sim.call(witness, 'getTask', { params: { id: 'none' }, query: { consistency } }),
        ),
        'taskNotFound',
        'the rejection comes from the leader',
      );
    }
    t.match(await sendRequest('explainTask', { params: { id: 'b' } }), { id: 'b' });
    t.match(await sendRequest('cancelTask', { params: { id: 'b' }, body: {} }), {
      state: 'cancelled',
    });
    t.match(await sendRequest('drainNode', { params: { id: 'n1' } }), { state: 'draining' });
    t.match(await sendRequest('undrainNode', { params: { id: 'n1' } }), { state: 'ready' });
    const watch = witness.handlers.watchAssignments(
      { params: { id: 'n1' }, query: { session }, body: null },
      { forwarded: false, signal: new AbortController().signal },
    );
    await t.rejects(
      sim.wait(watch),
      { code: 'noLeader', message: new RegExp(`the leader is m${first.id}`) },
      'a watch is redirected to the leader',
    );
    t.match(await sendRequest('getLeader', {}), { leader: { serverId: first.id } });

    const view = (await sendRequest('getCluster', {})) as {
      serverId: number;
      role: string;
      managers: { role: string }[];
    };
    t.match(view, {
      serverId: 3,
      role: 'witness',
      leader: first.id,
      tasks: { pending: 0, assigned: 1, cancelled: 1 },
      nodes: { ready: 1 },
    });
    t.equal((view as unknown as { revision: number }).revision, first.replica.state.revision);
    for (const manager of [first, sim.manager(3 - first.id)])
      t.match(
        await sim.wait(sim.call(manager, 'getCluster', {})),
        { managers: [{ serverId: 1 }, { serverId: 2 }, { role: 'witness' }] },
        'the others list it as a witness',
      );

    // A long poll lasts until the task finishes, not just for the write timeout.
    await sim.elapse(10);
    const { epoch } = (await sendRequest('getTask', { params: { id: 'a' } })) as { epoch: number };
    const poll = sim.call(witness, 'getTask', { params: { id: 'a' }, query: { wait: 60_000 } });
    await sim.elapse(100);
    t.match(sim.called.at(-1), { address: first.config.at.api, route: 'getTask' });
    t.ok((sim.called.at(-1)?.timeoutMs ?? 0) > 60_000);
    t.ok(sim.called.at(-1)?.signal, 'it ends on the leader when the caller disconnects');
    t.match(await sim.wait(sim.report(witness, 'n1', session, [succeeded('a', epoch)])), {
      verdicts: ['accepted'],
    });
    t.match(await sim.wait(poll, 1000), { state: 'succeeded' });

    t.equal(witness.replica.state.revision, 0);
    t.equal(witness.replica.state.tasks.size, 0);

    // With the witness's vote the other full manager leads, and has all the data.
    sim.crash(first);
    await sim.until(() => sim.leading !== null, 'the other full manager leads');
    const second = sim.leader;
    t.same([first.id, second.id].sort(), [1, 2]);
    t.match(await sendRequest('getTask', { params: { id: 'a' } }), { state: 'succeeded' });
    t.match(
      await sim.wait(sim.submit(witness, { id: 'c' })),
      { state: 'pending' },
      'committed by one full manager and the witness',
    );

    sim.crash(second);
    await sim.elapse(20_000);
    t.notOk(witness.replica.isLeader, 'it does not campaign even when alone');
    for (const consistency of ['linearizable', 'stale'])
      t.equal(
        await sim.codeOf(
          sim.call(witness, 'getTask', { params: { id: 'a' }, query: { consistency } }),
        ),
        'noLeader',
        `${consistency}, alone`,
      );
    for (const name of ['listTasks', 'listNodes', 'getCluster'] as const)
      t.equal(await sim.codeOf(sim.call(witness, name, {})), 'noLeader', `${name}, alone`);
    t.match(await sim.wait(sim.call(witness, 'getLeader', {})), { leader: null });

    // The first manager returns without the entries committed meanwhile, so the witness does not
    // vote for it.
    await sim.wait(sim.boot(first));
    await sim.elapse(10_000);
    t.equal(sim.leading, null);
    await sim.wait(sim.boot(second));
    await sim.until(() => sim.leading !== null, 'there is a leader');
    t.match(await sendRequest('getTask', { params: { id: 'c' } }), { id: 'c' });
    sim.checkAll();

    await sim.wait(witness.replica.stop());
    for (const name of ['listTasks', 'getCluster'] as const)
      t.equal(
        await sim.codeOf(sim.call(witness, name, { query: { consistency: 'stale' } })),
        'shuttingDown',
      );
  },
);

t.test(
  'a witness compacts its log without applying it, catches up from metadata alone, and restarts from its disk',
  async (t) => {
    const sim = await VirtualCluster.open({ ...WITNESS, limits: { logRetentionBytes: 4000 } });
    const witness = sim.manager(3);
    const load = async (name: string): Promise<void> => {
      for (let at = 0; at < 40; at += 1)
        await sim.wait(
          sim.submit(sim.leader, {
            id: `${name}-${at}`,
            run: { type: 'handler', name: 'work', input: 'x'.repeat(3000) },
          }),
        );
      await sim.elapse(2500);
      await sim.wait(sim.submit(sim.leader, { id: `${name}-last` }));
      await sim.elapse(2500);
    };
    for (const name of ['one', 'two', 'three']) await load(name);
    const { firstIndex, applied, commit } = witness.replica.status();
    t.ok(firstIndex > 40, `its log begins at ${firstIndex} of ${commit}`);
    t.equal(applied, commit);
    t.same(await stateOnDisk(witness), []);

    sim.crash(witness);
    await load('four');
    await load('five');
    await sim.wait(sim.boot(witness));
    t.equal(
      witness.replica.status().applied,
      witness.replica.stats.durableAppliedIndex,
      'it restarts at its durable index',
    );
    await sim.until(
      () => witness.replica.stats.snapshots.installed === 1,
      'a state without records',
    );
    await sim.until(
      () => witness.replica.status().applied >= sim.leader.replica.state.revision,
      'the log after it',
    );
    t.same(await stateOnDisk(witness), []);
    const two = sim.followers.find((manager) => manager !== witness) as VirtualManager;
    sim.crash(two);
    t.match(
      await sim.wait(sim.submit(sim.leader, { id: 'after' })),
      { state: 'pending' },
      'its acknowledgement counts',
    );
    t.equal(witness.fatal, null);
  },
);

t.test(
  'a full manager that the others mistake for a witness accepts no empty entries or state, and never leads with them',
  async (t) => {
    const sim = new VirtualCluster({ ...WITNESS, limits: { logRetentionBytes: 2000 } });
    const wrong = sim.manager(3);
    changed(wrong, { witness: false });
    for (const manager of sim.managers.slice(0, 2)) await sim.wait(sim.boot(manager));
    await sim.until(() => sim.leading !== null, 'the two others lead');
    for (let at = 0; at < 40; at += 1)
      await sim.wait(
        sim.submit(sim.leader, {
          id: `t-${at}`,
          run: { type: 'handler', name: 'work', input: 'x'.repeat(2000) },
        }),
      );
    await sim.elapse(3000);
    await sim.wait(sim.submit(sim.leader, { id: 'last' }));
    await sim.elapse(3000);
    t.ok(sim.leader.replica.status().firstIndex > 10, 'the log is compacted');
    await sim.wait(sim.boot(wrong));
    await sim.elapse(20_000);
    t.equal(wrong.replica.stats.snapshots.installed, 0);
    t.ok(
      sim.logged.some(
        ({ id, fields }) =>
          id === 3 && /takes this manager for a witness/.test(String(fields?.['error'])),
      ),
      'it logs the reason',
    );
    sim.crash(sim.leader);
    await sim.elapse(20_000);
    t.notOk(wrong.replica.isLeader);
  },
);
