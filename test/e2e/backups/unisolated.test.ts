/** Restores on a worker that cannot create namespaces, as in most containers. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { addStore, createNotes, skipWithoutTools, waitForBackup } from './volume-setup.ts';

t.setTimeout(0);
const OPTIONS = { skip: skipWithoutTools('minio'), timeout: 0 };

t.test('a worker that cannot hide the old directory needs permission', OPTIONS, async (t) => {
  const tools = temporary(t);
  writeFileSync(join(tools, 'unshare'), '#!/bin/sh\necho not permitted >&2; exit 1\n', {
    mode: 0o755,
  });
  const env = { PATH: `${tools}:${process.env['PATH']}` };
  const cluster = await TestCluster.start(t, { managers: 1, workers: [], env });
  const { restoreArgs } = await addStore(t, cluster, 'minio');

  const notes = createNotes(t, cluster);
  await notes.startWorker('w1');
  await notes.apply();
  await notes.waitUntilHealthy('w1');
  await Promise.all(['notes.db', 'notes.files'].map((name) => waitForBackup(cluster, name)));

  const countRows = (node: string) =>
    notes.query(notes.at(node, 'notes.db'), 'select count(*) from notes');
  notes.query(
    notes.at('w1', 'notes.db'),
    'create table notes (text); insert into notes values (1)',
  );
  await cluster.client.volumes.backup('notes.db');
  notes.query(notes.at('w1', 'notes.db'), 'insert into notes values (2)');

  const listInstances = async () =>
    (await cluster.client.services.get('notes.app')).instances.map(({ id }) => id);
  const before = await listInstances();
  t.match(await cluster.cli(...restoreArgs('notes.db')), {
    code: 1,
    stderr: /cannot hide the old directory.*--allow-unisolated/s,
  });
  t.same([await listInstances(), countRows('w1')], [before, '2'], 'nothing was stopped');

  t.match(await cluster.cli(...restoreArgs('notes.db', '--allow-unisolated')), { code: 0 });
  t.equal(countRows('w1'), '1');

  await notes.startWorker('w2');
  const toEmptyNode = (...flags: string[]) =>
    cluster.cli(...restoreArgs('notes.db', '--node', 'w2', ...flags));
  t.match(await toEmptyNode(), {
    code: 1,
    stderr: /cannot take the network away.*--allow-unisolated/s,
  });
  t.match(await toEmptyNode('--skip-check', 'notes.db'), { code: 0 }, 'no old data, and no check');
  t.equal(countRows('w2'), '1');
});
