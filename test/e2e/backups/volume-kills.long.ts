/** Kills the worker, and then the leader, in each phase of a backup and of a restore. The store is Garage. */
import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { addStore, createNotes, skipWithoutTools, waitForBackup } from './volume-setup.ts';

t.setTimeout(0);

t.test('no kill costs data', { skip: skipWithoutTools('garage'), timeout: 0 }, async (t) => {
  const cluster = await TestCluster.start(t, { managers: 3, workers: [] });
  const { client } = cluster;
  // `notes` is a service with the volumes notes.db (SQLite) and notes.files. Its commands pass
  // gates: `notes.close(name)` holds a command there, so that the kill hits that phase.
  const notes = createNotes(t, cluster);
  const { at, query } = notes;
  const { proxy, key, keyFile } = await addStore(t, cluster, 'garage');
  await notes.startWorker('w1');
  await notes.apply();
  await notes.waitUntilHealthy('w1');

  // 9 MiB are uploaded in two parts.
  const large = randomBytes(9 << 20);
  writeFileSync(at('w1', 'notes.files', 'data', 'large'), large);
  query(at('w1', 'notes.db'), "create table notes (text); insert into notes values ('saved')");
  const { id: saved } = await client.volumes.backup('notes.db');

  /**
   * Returns a function that closes a gate at the store. After the first `skipped` matching
   * requests, each one meets the fault until the gate is opened.
   */
  const closeStore =
    (pattern: RegExp, fault: 'cut' | 'hang', skipped = 0) =>
    () => {
      let seen = 0;
      proxy.decide = (request) => (pattern.test(request) && ++seen > skipped ? fault : 'pass');
      return {
        reached: () => waitFor(`a request like ${pattern}`, () => seen > skipped),
        open() {
          proxy.decide = () => 'pass';
        },
      };
    };

  // Each kill opens the gate while its victim is down, and then starts the victim again.
  const kills = {
    async worker(open: () => void) {
      await cluster.killWorker('w1');
      open();
      await notes.startWorker('w1');
    },
    async leader(open: () => void) {
      const { serverId } = await cluster.killLeader();
      open();
      await cluster.restart(serverId);
    },
  };

  for (const [victim, kill] of Object.entries(kills)) {
    // For each phase: the volume to back up, and the function that holds the backup in that phase.
    const backups = {
      'the dump': ['notes.db', () => notes.close('dump')],
      'the upload': ['notes.files', closeStore(/partNumber=2/, 'cut')],
      'the completion': ['notes.files', closeStore(/^POST .*volumes.*uploadId/, 'hang')],
      'the manifest': ['notes.files', closeStore(/^PUT .*volumes.*\.json/, 'hang')],
    } as const;
    for (const [phase, [name, close]] of Object.entries(backups))
      await t.test(`the ${victim} dies during ${phase}`, { timeout: 0 }, async (t) => {
        const before = await waitForBackup(cluster, name);
        const gate = close();
        const backup = client.volumes.backup(name);
        await gate.reached();
        t.equal(
          (await client.volumes.listBackups(name))[0]?.id,
          before.id,
          'an unfinished backup is not listed',
        );

        // A dump needs its instance, which dies with the worker. The next backup then succeeds.
        const [, { id }] = await Promise.all([
          kill(gate.open),
          backup.catch(async (error) => {
            if (victim !== 'worker' || name !== 'notes.db') throw error;
            await notes.waitUntilHealthy('w1');
            return client.volumes.backup(name);
          }),
        ]);

        t.not(id, before.id);
        t.match(
          await cluster.cli('backup', 'verify', '--backup', id, '--recovery-key-file', keyFile),
          { code: 0 },
        );
      });

    const restores = {
      'the check': closeStore(/^GET .*notes\.files.*X-Amz-Signature/, 'cut'),
      'the stop of the service': () => notes.close('stop'),
      'the start of the temporary instance': () => notes.close('ready'),
      'the load': () => notes.close('load'),
      'the stop of the temporary instance': () => notes.close('stopTemporary'),
    };
    for (const [phase, close] of Object.entries(restores))
      await t.test(`the ${victim} dies during ${phase}`, { timeout: 0 }, async (t) => {
        await notes.waitUntilHealthy('w1');
        await Promise.all(['notes.db', 'notes.files'].map((name) => waitForBackup(cluster, name)));
        const marker = `${victim} ${phase}`;
        query(at('w1', 'notes.db'), `insert into notes values ('${marker}')`);

        const plan = await client.volumes.planRestore('notes.db', { backup: saved });
        const gate = close();
        const restore = client.volumes.restore(plan, { recoveryKeys: [key] });
        await gate.reached();
        t.match(
          query(at('w1', 'notes.db'), 'select * from notes'),
          new RegExp(marker),
          'the old data is still in its place',
        );

        await Promise.all([kill(gate.open), restore]);
        await notes.waitUntilHealthy('w1');

        t.equal(
          query(at('w1', 'notes.db'), 'select * from notes'),
          'saved',
          'the dump was loaded once',
        );
        t.ok(readFileSync(at('w1', 'notes.files', 'data', 'large')).equals(large));
        const old = at('w1', '.set-aside', `notes.db@${plan.volumes[0]?.replaces?.id}`);
        t.equal(query(old, 'select * from notes'), `saved\n${marker}`, 'the old data is set aside');
        await notes.waitUntilTidy('w1');
      });
  }
});
