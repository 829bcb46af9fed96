/**
 * The CPU time of one `run` after another, with a client, a manager and a worker in this thread,
 * and without any disk or socket. Two builds take turns every few calls, so even a busy machine
 * shows a difference of a few percent. `node dist/bench/lone-call.js [--base BUILD] [--rounds 5]`
 */
import assert from 'node:assert/strict';
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { sleep, systemClock } from '../src/shared/clock.js';
import { silentLogger } from '../src/shared/logger.js';
import { importBuilt } from '../test/support/import-built.js';
import { packageRoot } from '../test/support/package-root.js';
import { printTable, ratios, series, spread } from '../test/support/report.js';

const CALLS_PER_TURN = 10;
const TURNS_PER_ROUND = 60;
/** V8 compiles most of the code during these rounds, which are not counted. */
const WARM_ROUNDS = 2;
const INPUT = { id: 1, title: 'A plain item of an order', price: 1999, inStock: true };

interface Modules {
  'client/transport/local': typeof import('../src/client/transport/local.js');
  'client/quorate-client': typeof import('../src/client/quorate-client.js');
  'testing/memory-connection': typeof import('../src/testing/memory-connection.js');
  'testing/memory-manager': typeof import('../src/testing/memory-manager.js');
  'worker/worker': typeof import('../src/worker/worker.js');
}

/** Starts a cluster of this build. Returns a function that makes one call. */
async function startCluster(build: string): Promise<() => Promise<unknown>> {
  const load = <Name extends keyof Modules>(name: Name): Promise<Modules[Name]> =>
    importBuilt(build, name);
  const { LocalTransport } = await load('client/transport/local');
  const { QuorateClient } = await load('client/quorate-client');
  const { connectInMemory } = await load('testing/memory-connection');
  const { ADDRESS, startMemoryManager } = await load('testing/memory-manager');
  const { Worker } = await load('worker/worker');

  const manager = await startMemoryManager(systemClock, silentLogger);
  while (manager.replica.leadership === null) await sleep(systemClock, 10);

  await new Worker({
    nodeId: 'worker',
    capacity: { slots: 100 },
    handlers: { work: async ({ price }: typeof INPUT) => ({ price }) },
    managers: [ADDRESS],
    connection: connectInMemory(manager, () => {}),
    logger: silentLogger,
  }).start();

  // `connectInMemory` would poll for each result, whereas a real client gets it with the response.
  const transport: InstanceType<typeof LocalTransport> = new LocalTransport(
    manager.local.connect((response) => transport.onResponse(response)),
    systemClock,
  );
  const client = new QuorateClient({ managers: [ADDRESS], transport });
  return () => client.run('work', INPUT);
}

/** Returns the CPU microseconds of one call. */
async function measureTurn(call: () => Promise<unknown>): Promise<number> {
  const before = process.cpuUsage();
  for (let count = 1; count < CALLS_PER_TURN; count++) await call();
  const result = await call();
  const { user, system } = process.cpuUsage(before);

  assert.deepEqual(result, { price: INPUT.price });
  return (user + system) / CALLS_PER_TURN;
}

const { values } = parseArgs({
  options: { base: { type: 'string' }, rounds: { type: 'string', default: '5' } },
});
const builds = [packageRoot(), ...(values.base === undefined ? [] : [resolve(values.base)])];
const sides: { readonly call: () => Promise<unknown>; readonly rounds: number[][] }[] = [];
for (const build of builds) sides.push({ call: await startCluster(build), rounds: [] });

for (let round = 0; round < WARM_ROUNDS + Number(values.rounds); round++) {
  for (const { rounds } of sides) rounds.push([]);
  for (let turn = 0; turn < TURNS_PER_ROUND; turn++) {
    for (const { call, rounds } of turn % 2 === 0 ? sides : [...sides].reverse())
      rounds[round]?.push(await measureTurn(call));
  }
}

// A round counts with its median turn, because the builds share a heap, and a major collection
// would be charged to whichever build had its turn.
const [own = [], base] = sides.map(({ rounds }) =>
  rounds.slice(WARM_ROUNDS).map((turns) => series(turns).median),
);
const columns = base ? [series(own), series(base), ratios(own, base)] : [series(own)];
printTable('CPU µs for a call', ['this build', 'base', 'ratio'].slice(0, columns.length), [
  columns.map((column) => spread(column)),
]);
// The clusters have nothing to save, and their timers would keep the process alive.
process.exit();
