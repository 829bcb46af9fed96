/** An application with an embedded agent is upgraded by installing the package and restarting. */
import { type ChildProcess, fork } from 'node:child_process';
import { on, once } from 'node:events';
import { join } from 'node:path';
import type { QuorateClient } from '../../../src/client/index.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import type { Call } from './agent-app.ts';
import { beginFamily, endFamily } from './families.ts';
import { Machine, type Release, readReleaseNumber, toOtherRelease } from './machine.ts';
import { readSagaFile, SagaWorkload } from './saga-workload.ts';
import { readValueFile, ValueWorkload } from './value-workload.ts';
import { Workload } from './workload.ts';

t.setTimeout(0);

/** A client whose calls are made by the client inside the application. */
function toRemoteClient(app: ChildProcess): QuorateClient {
  let count = 0;
  const send = async (call: Call): Promise<unknown> => {
    app.send(call);
    for await (const [{ id, value, error }] of on(app, 'message', { close: ['exit'] }))
      if (id === call.id) return error === undefined ? value : Promise.reject(new Error(error));
    throw new Error(`the application has ended during ${call.path.join('.')}`);
  };

  const createProxy = (path: string[]): unknown =>
    new Proxy(() => {}, {
      get: (_, name) => createProxy([...path, String(name)]),
      apply: (_, __, args) => send({ id: ++count, path, args }),
    });
  return createProxy([]) as QuorateClient;
}

/** With `overlaps`, the next process starts before the previous one stops, as in `pm2 reload`. */
async function checkAgent(t: Test, overlaps: boolean): Promise<void> {
  const folder = temporary(t);
  const machine = new Machine(folder, 'app');

  const start = async (): Promise<ChildProcess> => {
    const child = fork(join(machine.folder, 'agent-app.ts'), {
      serialization: 'advanced',
    });
    t.teardown(() => void child.kill('SIGKILL'));
    const [event] = await Promise.race([once(child, 'message'), once(child, 'exit')]);
    if (event !== 'ready') throw new Error(`the application has ended with ${event}`);
    return child;
  };
  const stop = async (child: ChildProcess): Promise<void> => {
    child.kill('SIGTERM');
    t.same(await once(child, 'exit'), [0, null], 'it stops cleanly');
  };

  let app = await start();
  const work = new Workload(folder, toRemoteClient(app));
  const sagas = new SagaWorkload(work.client, () => readSagaFile(folder));
  const values = new ValueWorkload(work.client, () => readValueFile(folder));
  const listNodes = async () => (await work.client.nodes.list()).map(({ id }) => id);
  const nodes = await waitFor('the node', async () => {
    const ids = await listNodes();
    return ids.length > 0 && ids;
  });

  const restart = async (): Promise<void> => {
    await work.addLoad();
    await work.ledger.allowInterruptions(/./, async () => {
      const previous = app;
      if (!overlaps) await stop(previous);
      app = await start();
      work.client = toRemoteClient(app);
      sagas.client = work.client;
      values.client = work.client;
      await work.addLoad();
      if (overlaps) await stop(previous);
    });
  };

  const changeRelease = async (release: Release): Promise<void> => {
    await work.startEndless(toOtherRelease(release));
    await sagas.begin(toOtherRelease(release));
    await values.begin(toOtherRelease(release));
    const family = await beginFamily(sagas);
    machine.install(release);
    await restart();
    await sagas.resume(t);
    await endFamily(t, sagas, family);
    await values.advance(t, release);
    await work.enterStage(t, release);
    t.match(await work.client.cluster.get(), { version: readReleaseNumber(release) });
  };

  await work.enterStage(t, 'old');
  const oldFamily = await beginFamily(sagas);
  for (const release of ['new', 'old', 'new'] as const) await changeRelease(release);

  await values.begin('new');
  await values.advanceKeptRuns(t);

  await restart();
  await values.advance(t, 'new');
  await values.finish(t);
  await endFamily(t, sagas, oldFamily);
  await work.drainAndJudge(t);
  if (!overlaps) t.same(await listNodes(), nodes, 'its node has kept its name');
  const crashed = (await work.client.nodes.list()).filter(({ crashes }) => crashes !== undefined);
  t.same(crashed, [], 'a restart is no crash');
  await stop(app);
}

t.test('an embedded agent needs only a restart', { timeout: 0 }, (t) => checkAgent(t, false));
t.test('its old and its new process may overlap', { timeout: 0 }, (t) => checkAgent(t, true));
