/**
 * Commands about the backup store that are refused because they are out of date.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed.
 */

import { STORE, toStoredBackup } from '../../../support/backups/examples.ts';
import { Story } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const SET = { type: 'setBackupStore', settings: STORE, publicKey: 'one' } as const;

t.test('a store whose recovery key was replaced meanwhile', async () => {
  const cluster = new Story();
  cluster.accepts(SET).refuses({ ...SET, publicKey: 'two' }, { code: 'stale' });
  cluster.accepts({ ...SET, publicKey: null }, { ...SET, settings: null });
});

t.test('a backup to a store that was changed or removed meanwhile', async () => {
  const cluster = new Story();
  const place = { to: STORE.to, endpoint: null };
  const record = {
    type: 'recordBackup',
    place,
    backup: toStoredBackup('b'),
    startedAt: 0,
  } as const;

  cluster.refuses(record, { code: 'stale' });
  cluster
    .accepts(SET, record)
    .refuses({ ...record, place: { ...place, to: 's3://other' } }, { code: 'stale' });
});
