/** The part of `quorate cluster apply --restore` that brings volumes back, against a real cluster. */
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { createHttpTransport } from '../../../src/client/transport/http-call.ts';
import { LostVolumes } from '../../../src/installer/backups/volumes.ts';
import type { Machine } from '../../../src/installer/cluster-file.ts';
import type { RestoreRecord } from '../../../src/installer/plan/facts.ts';
import { fromProblem } from '../../../src/protocol/errors.ts';
import { skipWithout } from '../../support/backups/stores.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';
import { addStore, createNotes } from './volume-setup.ts';

t.setTimeout(0);

t.test(
  'only the volumes of a reinstalled or lost machine are restored',
  { skip: skipWithout('minio'), timeout: 0 },
  async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
    const { client, local } = cluster;
    // `at(node, volume)` is the directory of a volume on that worker.
    const { at, startWorker } = createNotes(t, cluster);
    await startWorker('w1');
    const { key } = await addStore(t, cluster, 'minio');

    // `saved` has backups, `plain` never declares any, and `cache` opts out after its first
    // backups.
    const names = ['cache', 'plain', 'saved'];
    const toService = (name: string) => [name, { command: ['sleep', '999'], volumes: [{ name }] }];
    const apply = (cache: false | { live: true }) =>
      client.apply({
        services: Object.fromEntries(names.map(toService)),
        volumes: { saved: { backup: { live: true } }, cache: { backup: cache } },
      });
    await apply({ live: true });
    /** Waits for the states of cache, plain and saved, in that order. */
    const waitForStates = (expected: string) =>
      waitFor(
        expected,
        async () => (await client.volumes.list()).map(({ state }) => state).join() === expected,
      );
    await waitForStates('ready,ready,ready');

    writeFileSync(at('w1', 'saved', 'data', 'file'), '');
    await client.volumes.backup('saved');
    await client.volumes.backup('cache');
    await apply(false);

    // The machine is reinstalled, and loses all three volumes.
    await client.cluster.pause();
    for (const name of names) rmSync(at('w1', name), { recursive: true });
    await waitForStates('missing,missing,missing');

    // The old backup of `cache` is offered, but not chosen.
    const [older] = await client.volumes.listBackups('cache');
    t.match(await client.volumes.planRestore('cache'), {
      volumes: [{ backup: null }],
      warnings: [containing(`quorate volumes restore cache --node w1 --backup ${older?.id}`)],
    });

    const transport = createHttpTransport(local.credentials);
    t.teardown(() => transport.close());
    /** Calls the API in the way that `LostVolumes` expects from the installer. */
    const call = async (name: never, input: object = {}) => {
      const request = { params: {}, query: {}, body: null, ...input } as never;
      const result = await transport.call(local.addresses[0] ?? '', name, request, {
        timeoutMs: 60_000,
      });
      if (result.kind === 'ok') return result.response;
      throw result.kind === 'rejected' ? fromProblem(result.problem) : new Error(result.reason);
    };

    /**
     * The volumes to restore, if the cluster file has only the machine `name`, and w1 was an agent
     * of the old cluster. `keys` are the recovery keys.
     */
    const open = (name: string, reinstalled: string[], keys: string[]) => {
      const record = { reinstalled, managers: [{ name: 'w1' }] } as unknown as RestoreRecord;
      const machines = [{ name, role: 'agent' } as Machine];
      const options = { machines, lostNodes: [], keys, keyFiles: [] };
      return new LostVolumes({ call } as never, record, options);
    };
    const restore = (reinstalled: string[], keys: string[]) =>
      open('w1', reinstalled, keys).restore();

    // `restore` returns its errors. It needs w1 to be among the reinstalled machines, and the key.
    t.same(await restore(['other'], [key]), []);
    t.notOk(existsSync(at('w1', 'saved')), 'the disk of a survivor may only be unmounted');
    t.match(await restore(['w1'], []), [{ code: 'recoveryKeyWrong' }]);
    t.same(await restore(['w1'], [key]), []);
    await waitForStates('ready,missing,ready');
    t.ok(existsSync(at('w1', 'saved', 'data', 'file')));
    t.match(await open('w1', ['w1'], []).describeBlocked(), [
      /write backup: false.*quorate volumes restore plain --node w1$/,
    ]);

    // In a cluster that was just restored, a dead node is still ready, and has sent no heartbeat.
    await startWorker('w2');
    await cluster.killWorker('w1');
    await cluster.restart((await cluster.killLeader()).serverId);
    const renamed = open('w2', ['w2'], [key]);
    t.same(await renamed.restore(), []);
    await waitForStates('ready,unavailable,ready');
    t.ok(existsSync(at('w2', 'saved', 'data', 'file')));
    t.match(await renamed.describeBlocked(), [/quorate volumes restore plain --node w2$/]);

    // Without a store, only the volume that has opted out comes back, empty.
    await client.backups.deleteStore();
    for (const name of ['cache', 'saved']) rmSync(at('w2', name), { recursive: true });
    await waitForStates('missing,unavailable,missing');
    t.same(await renamed.describeUnknown(), []);
    t.same(await open('w2', ['w2'], [key]).restore(), [], 'no later run could do more');
    await waitForStates('ready,unavailable,missing');
  },
);
