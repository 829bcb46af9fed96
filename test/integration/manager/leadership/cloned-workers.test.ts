/**
 * Two machines with copies of one data directory, in virtual time. In the incarnation
 * `KEY.START.BOOT`, both have the same KEY, and each machine has its own BOOT.
 */
import { nodeId } from '../../../../src/model/ids.ts';
import { QuorateError } from '../../../../src/protocol/errors.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const LEASE_MS = 6000;
const HEARTBEAT_MS = 2000;
const STEP_MS = 100;

/** A worker that sends heartbeats while it has the node, and asks again while it must wait. */
class Machine {
  readonly #sim: VirtualCluster;
  readonly #id: string;
  #boot: string;
  #starts = 0;
  #nextAt = Number.POSITIVE_INFINITY;
  session: number | null = null;
  refusal: QuorateError | null = null;
  isAgent = false;

  constructor(sim: VirtualCluster, boot: string, id = 'n') {
    this.#sim = sim;
    this.#boot = boot;
    this.#id = id;
  }

  get incarnation(): string {
    return ['key', this.#starts, this.#boot].filter(Boolean).join('.');
  }

  async start(boot = this.#boot): Promise<void> {
    this.#boot = boot;
    this.#starts++;
    this.session = null;
    this.#nextAt = 0;
    await this.step();
  }

  crash(): void {
    this.#nextAt = Number.POSITIVE_INFINITY;
  }

  async stop(): Promise<void> {
    const sim = this.#sim;
    const { session } = await this.#register({ session: this.session, stopping: true });
    await sim.wait(
      sim.call(sim.leader, 'leaveNode', { params: { id: this.#id }, body: { session } }),
    );
    this.crash();
  }

  async step(): Promise<void> {
    const sim = this.#sim;
    if (sim.scheduler.nowMs < this.#nextAt || sim.leading === null) return;

    let pauseMs = HEARTBEAT_MS;
    try {
      if (this.session === null) this.session = (await this.#register()).session;
      else await sim.wait(sim.report(sim.leader, this.#id, this.session));
    } catch (error) {
      if (!(error instanceof QuorateError) || error.code !== 'nodeConflict') throw error;
      this.refusal = error;
      pauseMs = 2 * (error.retryAfterMs ?? Number.POSITIVE_INFINITY);
    }
    this.#nextAt = sim.scheduler.nowMs + pauseMs;
  }

  #register(fields: object = {}) {
    const sim = this.#sim;
    const capacity = { cpuMillis: 0, memoryMiB: 0, slots: 1 };
    const { incarnation, isAgent: agent } = this;
    const body = { id: this.#id, incarnation, held: [], capacity, agent, ...fields };
    return sim.wait(sim.call(sim.leader, 'registerNode', { body }));
  }
}

async function open(managers = 1) {
  const sim = await VirtualCluster.open({ managers, timing: { leaseMs: LEASE_MS } });
  const original = new Machine(sim, 'aaaa');
  const clone = new Machine(sim, 'bbbb');
  const machines = [original, clone];
  await original.start();

  const run = async (ms: number): Promise<void> => {
    const endAt = sim.scheduler.nowMs + ms;
    while (sim.scheduler.nowMs < endAt) {
      await sim.elapse(STEP_MS);
      for (const machine of machines) await machine.step();
    }
  };
  const getNode = () => sim.leader.replica.state.nodes.get(nodeId('n'));
  return { sim, original, clone, machines, run, getNode };
}

t.test('a clone waits, is told why, and changes nothing', async (t) => {
  const { original, clone, run, getNode } = await open();
  const { revision } = getNode() ?? {};
  await clone.start();
  await run(60_000);

  t.match(clone.refusal, { message: /same data directory.*If this machine is a clone/ });
  t.match(getNode(), { incarnation: original.incarnation, state: 'ready', revision });
  t.equal(getNode()?.crashes, undefined);
});

t.test('the working machine keeps its node through failovers', async (t) => {
  const { sim, original, clone, run, getNode } = await open(3);
  await clone.start();
  for (let round = 0; round < 2; round++) {
    await run(10_000);
    const { leader } = sim;
    sim.crash(leader);
    await sim.until(() => sim.leading !== null, 'a new leader');
    // The clone reaches the new leader first.
    await clone.start();
    await sim.wait(sim.boot(leader));
  }

  await run(10_000);
  t.match(getNode(), { incarnation: original.incarnation, state: 'ready' });
});

for (const end of ['crash', 'stop'] as const) {
  t.test(`the working machine keeps its node through a ${end} and a restart`, async (t) => {
    const { original, clone, run, getNode } = await open();
    await clone.start();
    for (let round = 0; round < 2; round++) {
      await run(10_000);
      await original[end]();
      await run(3000);
      await original.start();
      t.match(getNode(), { incarnation: original.incarnation, state: 'ready' });
    }
  });

  t.test(`after a ${end} without a restart, the clone gets the node`, async (t) => {
    const { original, clone, run, getNode } = await open();
    await clone.start();
    await run(10_000);
    await original[end]();
    await run(LEASE_MS + 2500);
    t.match(getNode(), { incarnation: clone.incarnation, state: 'ready' });

    await original.start();
    await run(10_000);
    t.equal(getNode()?.incarnation, clone.incarnation, 'and now the first machine waits');
  });
}

t.test('a failover during the restart of a stopped worker does not free the node', async (t) => {
  const { sim, original, clone, getNode } = await open(3);
  await clone.start();
  await original.stop();
  sim.crash(sim.leader);
  await sim.until(() => sim.leading !== null, 'a new leader');

  await clone.start();
  await original.start();
  t.equal(getNode()?.incarnation, original.incarnation);
});

t.test('a known clone does not get the node before the node is lost', async (t) => {
  const { sim, original, clone, run } = await open();
  await clone.start();
  await original.start();
  await sim.wait(sim.report(sim.leader, 'n', original.session ?? 0));
  original.crash();

  await run(LEASE_MS - 400);
  await clone.start();
  t.equal(clone.session, null);
});

t.test('a stopped worker frees its node at once if no clone waits any more', async (t) => {
  const { original, clone, run, getNode } = await open();
  await clone.start();
  clone.crash();
  await run(10_000);
  await original.stop();
  t.equal(getNode(), undefined);
});

t.test('machines that reboot at once get their nodes back before they are lost', async (t) => {
  const { sim, original, machines, run } = await open();
  const others = ['a', 'b', 'c'].map((id) => new Machine(sim, 'aaaa', id));
  machines.push(...others);
  for (const machine of others) await machine.start();

  for (const boot of ['second', 'third']) {
    for (const machine of [original, ...others]) await machine.start(boot);
    await run(LEASE_MS - STEP_MS);
    t.notOk([original, ...others].some(({ session }) => session === null));
  }
  const { events } = await sim.wait(sim.call(sim.leader, 'listAuditEvents', { query: {} }));
  t.notOk(events.some(({ type }) => type === 'node.lost'));
});

t.test('a machine whose node is lost gets the node back at once', async (t) => {
  const { original, run } = await open();
  original.crash();
  await run(LEASE_MS + 500);
  await original.start('second');
  t.not(original.session, null);
});

t.test('a sole agent does not wait after a reboot, but one of several does', async (t) => {
  for (const managers of [1, 3]) {
    const { original } = await open(managers);
    original.isAgent = true;
    await original.start('second');
    t.equal(original.session === null, managers > 1);
  }
});

t.test('without two boot ids, the newer worker takes the node', async (t) => {
  const { original, clone, getNode } = await open();
  await clone.start('');
  t.equal(getNode()?.incarnation, clone.incarnation);
  await original.start();
  t.equal(getNode()?.incarnation, original.incarnation);
});
