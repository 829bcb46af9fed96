/** A channel keeps its open problem through an upgrade, a rollback and a second upgrade. */
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import type { AlertCode } from '../../../src/model/alert-kinds.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { quorate } from '../../chaos/upgrade.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { startReceiver } from '../../support/e2e/receiver.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { waitFor } from '../../support/wait.ts';
import { Machine, type Release, readReleaseNumber } from './machine.ts';
import type { Trip } from './saga-handlers.ts';

t.setTimeout(0);

/** While the test waits for a message, the manager's clock skips a minute this often. */
const SKIP_INTERVAL_MS = 200;

interface ReceivedAlert {
  readonly status: string;
  readonly labels: { readonly alertname: string };
}

/** Starts a manager, a worker and the receiver of a channel. The worker keeps the old release. */
async function startCluster(t: Test, handlers = 'handlers.ts') {
  const folder = temporary(t);
  const [machine, workerMachine] = [new Machine(folder, 'm1'), new Machine(folder, 'w1')];
  const receiver = await startReceiver(t);
  const cluster = await LocalCluster.start({
    managers: 1,
    workers: ['w1'],
    // The skipped time must neither end the worker's lease nor finish the upgrade.
    managerArgs: ['--lease', '10m', '--worker-heartbeat', '200ms', '--upgrade-after', '7d'],
    workerArgs: ['--handlers', join(workerMachine.folder, handlers)],
    nodeArgs: ['--import', join(import.meta.dirname, 'skip-minutes.ts')],
    directory: folder,
    mainOf: (name) => (name === 'manager 1' ? machine : workerMachine).main,
  });
  t.teardown(async () => void (await cluster.close()));

  const getManager = () => cluster.managers.get(1) as Child;

  /** What a path has received about queues so far, such as `['queueStalled firing']`. */
  const listReceived = (path: string): string[] =>
    receiver
      .to(path)
      .flatMap(({ body }): ReceivedAlert[] => JSON.parse(body).alerts)
      .map(({ labels, status }) => `${labels.alertname} ${status}`)
      .filter((text) => /^(queue|undo)/.test(text));

  return {
    cluster,
    workerMachine,
    listReceived,

    async setChannel(path: string, exclude: AlertCode[] = []): Promise<void> {
      await cluster.client.channels.upsert('ops', {
        format: 'alertmanager',
        url: receiver.url(path),
        include: ['queuePaused'],
        exclude,
      });
    },

    async changeRelease(release: Release): Promise<void> {
      machine.install(release);
      t.ok((await cluster.stopOne(getManager())).clean, 'the manager stops cleanly');
      await cluster.startManager(1).ready;
      await cluster.leader();
      t.match(await cluster.client.cluster.get(), { version: readReleaseNumber(release) });
    },

    async skipTimeUntil(path: string, expected: string): Promise<void> {
      const skipAndLook = async (): Promise<boolean> => {
        cluster.assertNobodyDied();
        getManager().signal('SIGUSR2');
        await sleep(systemClock, SKIP_INTERVAL_MS);
        return listReceived(path).includes(expected);
      };
      await waitFor(expected, skipAndLook, () => `${path} has received [${listReceived(path)}]`);
    },
  };
}

async function checkRollback(t: Test): Promise<void> {
  const { cluster, listReceived, setChannel, changeRelease, skipTimeUntil } = await startCluster(t);
  const { client } = cluster;

  await setChannel('/first');
  await client.queues.upsert('mail', { concurrency: 1 });
  await client.submit('hangs', null, { id: 'hung', queue: 'mail' });
  await waitFor('the task to hang', async () => (await client.getTask('hung')).state === 'running');
  await client.submit('echo', null, { id: 'waiting', queue: 'mail' });

  await changeRelease('new');
  await skipTimeUntil('/first', 'queueStalled firing');

  await changeRelease('old');
  await client.queues.pause('reports');
  await skipTimeUntil('/first', 'queuePaused firing');
  t.same(
    listReceived('/first'),
    ['queueStalled firing', 'queuePaused firing'],
    'the old release announces a new problem, and does not claim that the stall is over',
  );
  await setChannel('/second');

  await changeRelease('new');
  await skipTimeUntil('/second', 'queueStalled firing');

  await client.cancel('hung');
  t.match(await client.waitFor('waiting', { timeout: '2m' }), { state: 'succeeded' });
  await skipTimeUntil('/second', 'queueStalled resolved');
  t.same(
    listReceived('/second').filter((text) => text.startsWith('queueStalled')),
    ['queueStalled firing', 'queueStalled resolved'],
    'the URL that the old release has stored gets the stall and its end, once each',
  );
  t.equal((await client.getTask('hung')).attempts.length, 1, 'one attempt has hung throughout');
}

async function checkOutstandingUndo(t: Test): Promise<void> {
  const { cluster, workerMachine, listReceived, setChannel, changeRelease, skipTimeUntil } =
    await startCluster(t, 'saga-handlers.ts');
  const { client } = cluster;
  const checkOldCommands = async (): Promise<void> => {
    t.match(await quorate(workerMachine, cluster, ['status']), { stdout: /m1/, stderr: '' });
    t.match(await quorate(workerMachine, cluster, ['channels']), { code: 0, stdout: /ops/ });
  };

  const trip: Trip = { fails: true, obstacle: 'bug', first: readReleaseNumber('old') };
  const { id } = await client.submit('trip', trip);
  t.match(await client.waitFor(id), { undo: 'outstanding' });

  await changeRelease('new');
  await setChannel('/first', ['managerLinkBroken']);
  await skipTimeUntil('/first', 'undoOutstanding firing');
  await checkOldCommands();

  await changeRelease('old');
  await client.queues.pause('reports');
  await skipTimeUntil('/first', 'queuePaused firing');
  t.notOk(listReceived('/first').includes('undoOutstanding resolved'), 'the refund is still owed');
  await checkOldCommands();
  await setChannel('/second');

  await changeRelease('new');
  await skipTimeUntil('/second', 'undoOutstanding firing');
}

t.test('a channel survives a rollback while a queue is stalled', { timeout: 0 }, checkRollback);
t.test(
  'a channel survives a rollback while an undoing is outstanding',
  { timeout: 0 },
  checkOutstandingUndo,
);
