/** How managers serve the files that a task has collected. The test plays the worker. */
import { hash } from 'node:crypto';
import { readArchive } from '../../../../../../src/client/tasks/files.ts';
import { RELEASE_MARK } from '../../../../../../src/model/worker-features.ts';
import type { LogRequest } from '../../../../../../src/protocol/schemas/logs.ts';
import type { Socket } from '../../../../../../src/protocol/worker-messages.ts';
import { systemClock } from '../../../../../../src/shared/clock.ts';
import { VERSION_11 } from '../../../../../support/cluster/replicas.ts';
import t from '../../../../../support/exact-tap.ts';
import {
  VirtualCluster,
  type VirtualManager,
} from '../../../../../support/manager/virtual-cluster.ts';

const ARCHIVE = Buffer.from('the bytes of an archive');
const FILES = { count: 1, bytes: ARCHIVE.length, sha256: hash('sha256', ARCHIVE) };
const PAGE_BYTES = 10;
const run = { type: 'exec' as const, argv: ['make'], collect: ['out'] };

/** Connects a worker that has these archives, by epoch. */
function connect(manager: VirtualManager, archives: ReadonlyMap<number, Buffer>): void {
  const socket: Socket = {
    send: (text) => {
      const { requestId, log } = JSON.parse(text) as { requestId: number; log: LogRequest };
      const { epoch, from, isForFiles } = log;
      const page = isForFiles && archives.get(epoch)?.subarray(from, from + PAGE_BYTES);
      const output = page && {
        output: '',
        outputSegments: [],
        outputBase64: page.toString('base64'),
      };
      const response = page ? { ...output, from, to: from + page.length, finished: false } : null;
      manager.process.at(1, 'files', () =>
        manager.questions.onResponse(socket, requestId, response),
      );
    },
    close() {},
  };
  manager.questions.opened('n1', socket);
}

const register = (sim: VirtualCluster, node: string, features: string[]) =>
  sim.wait(
    sim.register(sim.leader, node, {
      capabilities: { programs: true, containers: true, handlers: [], features },
    }),
  );

const getTask = (sim: VirtualCluster, id: string) =>
  sim.wait(sim.call(sim.leader, 'getTask', { params: { id } }));

t.test('any manager serves the files of the attempt that has succeeded', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const [connected, unconnected] = sim.followers as [VirtualManager, VirtualManager];
  const ask = (from = 0) =>
    sim.call(unconnected, 'getFiles', { params: { id: 'a' }, query: { from } });
  const read = () => Array.fromAsync(readArchive('a', (from) => sim.wait(ask(from)), systemClock));

  const { session } = await register(sim, 'n1', [RELEASE_MARK]);
  await sim.wait(sim.submit(sim.leader, { id: 'a', run }));
  await sim.elapse(100);
  t.equal(await sim.codeOf(ask()), 'taskNotFinished');

  const { epoch } = await getTask(sim, 'a');
  const end = { taskId: 'a', epoch, state: 'succeeded', result: { exitCode: 0, files: FILES } };
  await sim.wait(sim.report(sim.leader, 'n1', session, [end]));
  t.same((await getTask(sim, 'a')).result?.files, FILES);
  t.equal(await sim.codeOf(ask()), 'filesUnavailable');

  const archives = new Map([[epoch + 1, ARCHIVE]]);
  connect(connected, archives);
  t.equal(await sim.codeOf(ask()), 'filesGone', 'the files of another attempt do not count');

  archives.set(epoch, ARCHIVE);
  t.same(Buffer.concat(await read()), ARCHIVE);

  archives.set(epoch, Buffer.from(ARCHIVE).fill('x', 0, 1));
  await t.rejects(read(), { code: 'filesGone', message: /damaged/ });
});

t.test(
  'the files of a failure are served only on request, also through another manager',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const [connected, unconnected] = sim.followers as [VirtualManager, VirtualManager];
    const ask = (query: object) =>
      sim.call(unconnected, 'getFiles', { params: { id: 'a' }, query });

    const { session } = await register(sim, 'n1', [RELEASE_MARK]);
    await sim.wait(sim.submit(sim.leader, { id: 'a', run, maxAttempts: 1 }));
    await sim.elapse(100);
    const { epoch } = await getTask(sim, 'a');
    const end = { taskId: 'a', epoch, state: 'failed', result: { exitCode: 1, files: FILES } };
    await sim.wait(sim.report(sim.leader, 'n1', session, [end]));
    connect(connected, new Map([[epoch, ARCHIVE]]));

    t.equal(await sim.codeOf(ask({})), 'filesNotFound');
    const pages = readArchive(
      'a',
      (from) => sim.wait(ask({ from, allowFailed: true })),
      systemClock,
    );
    t.same(Buffer.concat(await Array.fromAsync(pages)), ARCHIVE);
  },
);

t.test("a third party's worker never gets a task that collects", async (t) => {
  const sim = await VirtualCluster.open();
  await register(sim, 'other', []);
  const container = { type: 'container' as const, image: 'tiny', collect: ['out'] };
  const tasks = [
    { id: 'program', run },
    { id: 'container', run: container },
    { id: 'plain', run: { type: 'exec' as const, argv: ['make'] } },
  ];
  for (const task of tasks) await sim.wait(sim.submit(sim.leader, task));
  await sim.elapse(1000);

  const listNodes = () => Array.fromAsync(tasks, async ({ id }) => (await getTask(sim, id)).nodeId);
  t.match(await listNodes(), [null, null, 'other']);

  await register(sim, 'new', [RELEASE_MARK]);
  await sim.elapse(1000);
  t.match(await listNodes(), ['new', 'new', 'other']);
});

t.test('until the upgrade is finished, no task collects, and no result has files', async (t) => {
  const sim = await VirtualCluster.open({ version: VERSION_11 });
  t.equal(await sim.codeOf(sim.submit(sim.leader, { id: 'a', run })), 'upgradeUnfinished');

  const { session } = await register(sim, 'n1', [RELEASE_MARK]);
  await sim.wait(sim.submit(sim.leader, { id: 'b', run: { type: 'exec', argv: ['make'] } }));
  await sim.elapse(100);
  const { epoch } = await getTask(sim, 'b');
  const end = { taskId: 'b', epoch, state: 'succeeded', result: { exitCode: 0, files: FILES } };
  await sim.wait(sim.report(sim.leader, 'n1', session, [end]));

  const { state, result } = await getTask(sim, 'b');
  t.same([state, result?.files], ['succeeded', undefined]);
});

t.test('a program cannot collect from a directory that other attempts share', async (t) => {
  const sim = await VirtualCluster.open();
  const submitted = sim.submit(sim.leader, { id: 'a', run: { ...run, cwd: '/srv' } });
  t.equal(await sim.codeOf(submitted), 'invalidRequest');
});
