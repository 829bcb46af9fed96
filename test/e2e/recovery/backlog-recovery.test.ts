/**
 * With a large backlog, a manager keeps the texts of its tasks (input, labels and headers) only on
 * disk. Backups, offline replay and salvage must still find them.
 */
import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import * as fs from 'node:fs';
import { join } from 'node:path';
import type { LogIndex } from '../../../raft/ids.ts';
import { findTask } from '../../../src/cluster/queries/views.ts';
import { hasTexts, readTexts } from '../../../src/cluster/state/tasks/inputs-on-disk.ts';
import { createBackup } from '../../../src/manager/backups/create.ts';
import { openBackup, saveBackup } from '../../../src/manager/backups/file.ts';
import { backUpStopped } from '../../../src/manager/bootstrap/offline-backup.ts';
import { Recovery } from '../../../src/manager/bootstrap/recover.ts';
import { readUnapplied, replay } from '../../../src/manager/bootstrap/replay.ts';
import { restore } from '../../../src/manager/bootstrap/restore.ts';
import { openSalvage } from '../../../src/manager/bootstrap/salvage.ts';
import { openStopped } from '../../../src/manager/bootstrap/stopped-manager.ts';
import { startManager } from '../../../src/manager/manager.ts';
import type { Command } from '../../../src/model/command.ts';
import { taskId } from '../../../src/model/ids.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { systemRandom } from '../../../src/shared/random.ts';
import { handler, submit } from '../../support/cluster/replicas.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { checkInvariants } from '../../support/invariants/state.ts';
import { configOf, founded } from '../../support/manager/bootstrapped.ts';
import { waitUntil } from '../../support/wait.ts';

/** These tasks are a large backlog for the state of 8 MiB that the test allows. */
const IDS = Array.from({ length: 801 }, (_, n) => taskId(`t${n}`));
const CANCELLED = IDS.filter((_, n) => n % 100 === 7);
const toInput = (id: string): string => `${hash('sha512', id)} ü`.padEnd(900, id);
const submitWithTexts = (id: string): Command =>
  submit(id, { run: { ...handler, input: toInput(id) }, labels: { id }, headers: { trace: id } });

/** Checks that each task has its own texts and state. Returns the ids of those that are lost. */
async function listLost(directory: string): Promise<string[]> {
  const { storage } = await openStopped(directory);
  try {
    const { state } = await replay(storage, await readUnapplied(storage));
    checkInvariants(state);
    assert.ok(![...state.tasks.values()].every(hasTexts), 'the backlog is large');
    return IDS.filter((id) => {
      const task = findTask(state, id, (key) => storage.getState(key));
      if (task === null || task.status.state === 'failed') return true;
      const { input, own, status } = readTexts(state, task);
      assert.deepEqual(
        [JSON.parse(input as string), own.labels, own.headers, status.state],
        [toInput(id), { id }, { trace: id }, CANCELLED.includes(id) ? 'cancelled' : 'pending'],
      );
      return false;
    });
  } finally {
    await storage.close();
  }
}

t.test('every task keeps its texts, and damage costs only the tasks that it hits', async (t) => {
  const root = temporary(t);
  const at = (name: string): string => join(root, name);
  const into = (name: string) => ({
    directory: at(name),
    random: systemRandom,
    wallMs: Date.now(),
  });

  // Start a single manager, whose periodic write of the state never comes during the test.
  fs.mkdirSync(at('live'));
  const alone = founded(1);
  const anywhere = { host: '127.0.0.1', port: 0 };
  const config = configOf(alone, 1, {
    clusterId: 'backlog',
    timing: { flushIntervalMs: 3_600_000 },
    limits: { maxReserveBytes: 0 },
  });
  const { bootstrap } = alone;
  const manager = await startManager(
    { ...config, directory: at('live'), listen: { peer: anywhere, api: anywhere } },
    {
      logger: silentLogger,
      first: { bootstrap, known: { index: 0 as LogIndex, text: bootstrap.book } },
    },
  );

  try {
    const { replica } = manager;
    const propose = (...commands: Command[]) => replica.propose(commands, 1000, 'internal');
    await waitUntil('it leads', () => replica.state.version.number > 1);
    await propose({ type: 'updateSettings', settings: { maxStateBytes: 8 << 20 } });
    await propose(...IDS.slice(1).map(submitWithTexts));
    await waitUntil('the texts have left memory', () => replica.state.tasks.texts.heldBytes === 0);

    // These last changes are only in the log when the directory is copied. The copy, `killed`, is
    // what a kill of the manager would leave behind.
    await propose(submitWithTexts('t0'));
    for (const id of CANCELLED) await propose({ type: 'cancel', taskId: id, reason: '' });
    fs.cpSync(at('live'), at('killed'), { recursive: true });
    const backup = await createBackup({ replica, clock: systemClock, version: 'test' });
    await saveBackup(at('online.backup'), backup);
  } finally {
    await manager.stop();
  }

  // A replay, a salvage, and a restore of either kind of backup each find every task.
  await (await openSalvage(at('killed'))).save(into('salvaged'));
  await backUpStopped(at('killed'), at('offline.backup'), () => {});
  for (const name of ['online', 'offline'])
    await restore(await openBackup(at(`${name}.backup`)), { ...into(name), name: 'm1' });
  for (const name of ['killed', 'salvaged', 'online', 'offline'])
    t.same(await listLost(at(name)), [], name);

  // A recovery replaces the log by the state that the log leads to.
  for (const round of [1, 2]) {
    const recovery = await Recovery.open(at('killed'));
    await recovery.begin(systemRandom, Date.now());
    await recovery.close();
    t.same(await listLost(at('killed')), [], `recovery ${round}`);
  }

  // Overwrite 64 bytes in each large file of a restored directory. Such a directory has no log from
  // which the damaged records could be made again.
  for (const name of fs.readdirSync(at('online/db'))) {
    const file = fs.readFileSync(at(`online/db/${name}`));
    if (file.length < 50_000) continue;
    const middle = file.length >> 1;
    fs.writeFileSync(at(`online/db/${name}`), file.fill(7, middle, middle + 64));
  }

  const { report, save } = await openSalvage(at('online'));
  await save(into('damaged'));
  const lost = await listLost(at('damaged'));
  t.ok(lost.length > 0 && lost.length < 100, `${lost.length} tasks are lost`);
  t.same(report.losses.map(({ id }) => id).sort(), lost.sort());
  await t.rejects(listLost(at('online')), { code: 'storageDamaged' });
});
