/** Which volumes `cluster apply --restore` leaves to the user. e2e/backups has the real restores. */
import type { RestoreRecord } from '../../../src/installer/facts.js';
import { restoreVolumes } from '../../../src/installer/restore/volumes.js';
import t from '../../exact-tap.js';

/** Restores a cluster with one lost volume, and returns the errors and whether the restore began. */
async function restore(planned: { hasOtherCopy: boolean; isDump: boolean }, isDrill: boolean) {
  const calls: string[] = [];
  const responses: Record<string, object> = {
    listVolumes: { volumes: [{ name: 'db', nodeId: 'a1', state: 'missing', backup: {} }] },
    planVolumeRestore: {
      nodeId: 'a1',
      volumes: [{ name: 'db', replaces: null, backup: null, header: null, ...planned }],
      warnings: planned.hasOtherCopy ? ['node a2 has a copy of db'] : [],
    },
    restoreVolume: { taskId: 'restore' },
    getTask: { state: 'succeeded' },
  };
  const call = async (route: string) => {
    calls.push(route);
    return responses[route];
  };
  const record = { reinstalled: ['a1'], isDrill } as unknown as RestoreRecord;
  const errors = await restoreVolumes({ call } as never, record, []);
  return { errors, hasBegun: calls.includes('restoreVolume') };
}

t.test('a backup never takes the place of a copy that has survived on another node', async (t) => {
  t.match(await restore({ hasOtherCopy: true, isDump: false }, false), {
    errors: [{ code: 'volumeConflict', message: /node a2 has a copy.*volumes restore db$/ }],
    hasBegun: false,
  });
});

t.test('a drill starts no service to load a dump, but a real restore does', async (t) => {
  const dump = { hasOtherCopy: false, isDump: true };
  t.same(await restore(dump, true), { errors: [], hasBegun: false });
  t.same(await restore(dump, false), { errors: [], hasBegun: true });
  t.same(await restore({ ...dump, isDump: false }, true), { errors: [], hasBegun: true });
});
