/** In the rollback of an application, the last outgoing worker waits for the web server. */
import { z } from 'zod';
import { findOutgoingSubmitter } from '../../../src/cluster/queries/services/standby-workers.ts';
import type { Handlers } from '../../../src/protocol/handlers.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import {
  type Fleet,
  type FleetOptions,
  openFleet,
  throws,
  works,
} from '../../support/probation/fleet.ts';
import { slow } from '../../support/slow.ts';

const QUICK = { update: { minHealthyTime: 500 } };
const WORKS = { mail: works };

interface Releases {
  readonly v1?: Handlers;
  readonly v2?: Handlers;
  readonly v3?: Handlers;
  readonly worker?: ServiceDefinition;
  readonly web?: ServiceDefinition;
  readonly options?: FleetOptions;
}

/** Deploys two releases, and begins to go back. The web server is much slower than the worker. */
async function beginRollback(
  t: Test,
  { v1 = WORKS, v2 = WORKS, v3 = WORKS, worker = QUICK, web, options }: Releases,
) {
  const fleet = await openFleet(t, { v1, v2, v3 }, options);
  for (const program of ['v1', 'v2']) {
    const server = { command: ['serve', program], replicas: 4, update: { minHealthyTime: 4000 } };
    await fleet.rollOut(program, worker, { web: { ...server, ...web } });
  }
  await fleet.cluster.call('rollbackApplication', { params: { id: 'shop' }, body: {} });
  return fleet;
}

const hasOutgoingServer = ({ cluster }: Fleet): boolean =>
  [...cluster.state.services.instancesOf('shop.web').values()].some(({ version }) => version === 2);

/** Submits jobs for as long as the outgoing web server runs, and expects all of them to succeed. */
async function expectNoFailedJob(t: Test, fleet: Fleet): Promise<void> {
  while (hasOutgoingServer(fleet)) {
    await fleet.submit();
    await fleet.elapse(400);
  }
  t.ok(fleet.jobIds.length > 10);
  t.equal(await fleet.untilRolledOut(), 'complete');
  t.same(await fleet.finish(), []);
  await fleet.elapse(400);
  t.same(fleet.programs, ['v1', 'v1']);
}

t.test('the outgoing worker runs the inputs that the restored version rejects', async (t) => {
  const v1 = { mail: { input: z.string(), run: works } };
  await expectNoFailedJob(t, await beginRollback(t, { v1 }));
});

t.test('the outgoing worker runs a handler that the restored version lacks', async (t) => {
  const v1 = { pay: works };
  await expectNoFailedJob(t, await beginRollback(t, { v1, v2: { ...v1, mail: works } }));
});

t.test('a broken worker on standby gets no ordinary job', async (t) => {
  let calls = 0;
  const fleet = await beginRollback(t, { v2: { mail: () => ++calls && throws() } });
  await fleet.elapse(5000);
  t.same(fleet.programs, ['v1', 'v1', 'v2']);

  await expectNoFailedJob(t, fleet);
  t.equal(calls, 0);
});

slow.test('standby also works if the restored workers do not name their instances', async (t) => {
  let calls = 0;
  const fleet = await beginRollback(t, {
    v1: { mail: works, pay: { input: z.string(), run: works } },
    v2: { mail: () => ++calls && throws(), pay: works },
    options: { programWithoutInstance: 'v1' },
  });
  await fleet.elapse(5000);
  t.same(fleet.programs, ['v1', 'v1', 'v2']);

  await fleet.submit('pay');
  await expectNoFailedJob(t, fleet);
  t.equal(calls, 0);
});

slow.test('a new leader keeps the worker on standby', async (t) => {
  const v1 = { mail: { input: z.string(), run: works } };
  const fleet = await beginRollback(t, { v1, options: { managers: 3 } });
  await fleet.elapse(5000);
  await fleet.failOver();
  await expectNoFailedJob(t, fleet);
});

const FIXES = [
  { name: 'a good fix', mail: works, state: 'complete', program: 'v3' },
  { name: 'a broken fix', mail: throws, state: 'rolledBack', program: 'v1' },
];

for (const { name, mail, state, program } of FIXES) {
  t.test(
    `${name} that is applied during standby is compared with the restored version`,
    async (t) => {
      const fleet = await beginRollback(t, { v2: { mail: throws }, v3: { mail } });
      await fleet.elapse(5000);
      fleet.addLoad(2);
      fleet.addLoad(1, 'mail', { maxAttempts: 1 });

      await fleet.apply('v3', {}, { web: { command: ['serve', 'v3'], replicas: 4 } });
      t.equal(await fleet.untilRolledOut(), state);
      t.same(await fleet.finish(), []);
      await fleet.elapse(400);
      t.same([fleet.programs, hasOutgoingServer(fleet)], [[program, program], false]);
    },
  );
}

t.test("the wait does not count towards the worker's progress deadline", async (t) => {
  const worker = { update: { ...QUICK.update, progressDeadline: 10_000 } };
  const v1 = { mail: { input: z.string(), run: works } };
  await expectNoFailedJob(t, await beginRollback(t, { v1, worker }));
});

t.test('the worker gives up its room if the web server needs that room', async (t) => {
  // The machine has room for one instance more than the two services' replicas.
  const resources = { slots: 7 };
  const fleet = await beginRollback(t, { worker: { ...QUICK, resources }, web: { resources } });
  const startedAt = fleet.nowMs;

  t.equal(await fleet.untilRolledOut(), 'complete');
  t.ok(fleet.nowMs - startedAt < 60_000);
});

t.test('the worker does not wait for a web server that makes no progress', async (t) => {
  const fleet = await beginRollback(t, {});
  await fleet.elapse(5000);

  const findAfter = (ms: number) =>
    findOutgoingSubmitter(fleet.cluster.state, fleet.service, fleet.cluster.state.nowMs + ms)?.id;
  t.same([findAfter(120_000), findAfter(180_000)], ['shop.web', undefined]);
});

const WITHOUT_STANDBY: Record<string, Releases> = {
  'maxSurge is 0': { worker: { update: { ...QUICK.update, maxSurge: 0 } } },
  'probation is off': { worker: { update: { ...QUICK.update, probation: false } } },
};

for (const [name, releases] of Object.entries(WITHOUT_STANDBY)) {
  t.test(`the worker goes back first if ${name}`, async (t) => {
    const fleet = await beginRollback(t, releases);
    await fleet.until(() => fleet.service.rollout.state === 'complete');
    await fleet.elapse(400);
    t.same([fleet.programs, hasOutgoingServer(fleet)], [['v1', 'v1'], true]);
  });
}
