/** The store's routes and alerts, in virtual time. These managers never upload anything. */
import { createRecoveryKey } from '../../../../src/manager/keys/recovery-key.ts';
import { STORE, toStoredBackup } from '../../../support/backups/examples.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const body = {
  to: STORE.to,
  every: '20s',
  credentials: { accessKeyId: 'a', secretAccessKey: 'b' },
  recoveryPublicKey: createRecoveryKey().publicKey,
};

t.test('a backup is overdue after three intervals, until a backup arrives', async (t) => {
  const sim = await VirtualCluster.open({ managers: 1 });
  const isOverdue = async () => {
    const { alerts } = await sim.wait(sim.call(sim.leader, 'getAlerts', {}));
    return alerts.some(({ code }) => code === 'backupOverdue');
  };

  await sim.wait(sim.call(sim.leader, 'setBackupStore', { body }));
  // Three intervals are 60 s.
  await sim.elapse(55_000);
  t.equal(await isOverdue(), false);

  await sim.wait(sim.call(sim.leader, 'setBackupStore', { body: { ...body, keep: { last: 3 } } }));
  await sim.elapse(10_000);
  t.equal(await isOverdue(), true, 'a change of the settings does not reset the age');

  const { replica } = sim.leader;
  const place = { to: STORE.to, endpoint: null };
  const backup = toStoredBackup('b');
  const startedAt = replica.clusterMs();
  // This is what the leader proposes after an upload.
  await sim.wait(replica.propose([{ type: 'recordBackup', place, backup, startedAt }], 1));
  t.equal(await isOverdue(), false);
});

t.test(
  'only a new place needs the key, and a call that changes nothing writes nothing',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 1 });
    const set = (given: object) =>
      sim.call(sim.leader, 'setBackupStore', { body: { to: body.to, ...given } });

    t.match(await sim.wait(set(body)), { changed: true, recipient: /^age1/ });
    const { revision } = sim.leader.replica.state;
    // The same settings in another notation.
    t.match(await sim.wait(set({ to: `${body.to}/`, every: 20_000 })), { changed: false });
    t.equal(sim.leader.replica.state.revision, revision);

    t.match(await sim.wait(set({ every: '1h' })), {
      changed: true,
      store: { everyMs: 3_600_000, hasCredentials: true },
    });

    t.equal(await sim.codeOf(set({ to: 's3://bucket/other' })), 'recoveryKeyWrong');
    for (const wrong of [
      { to: 's3://bucket/../x' },
      { to: '/mnt' },
      { endpoint: 'https://user:password@host' },
      { every: 0 },
    ])
      t.equal(await sim.codeOf(set(wrong)), 'invalidRequest', JSON.stringify(wrong));
  },
);
