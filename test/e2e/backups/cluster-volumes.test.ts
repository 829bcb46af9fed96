/** The part of `quorate cluster apply --restore` that brings volumes back, against a real cluster. */
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { createHttpTransport } from '../../../src/client/http-call.js';
import type { RestoreRecord } from '../../../src/installer/facts.js';
import { describeBlockedVolume, restoreVolumes } from '../../../src/installer/restore/volumes.js';
import { fromProblem } from '../../../src/protocol/errors.js';
import { skipWithout } from '../../backups/stores.js';
import t from '../../exact-tap.js';
import { TestCluster, waitFor } from '../cluster.js';
import { addStore, createNotes } from './volume-setup.js';

t.setTimeout(0);

t.test(
  'only the volumes of a reinstalled machine are restored',
  { skip: skipWithout('minio'), timeout: 0 },
  async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
    const { client, local } = cluster;
    const { at, startWorker } = createNotes(t, cluster);
    await startWorker('w1');
    const { key } = await addStore(t, cluster, 'minio');
    const names = ['cache', 'plain', 'saved'];
    const toService = (name: string) => [name, { command: ['sleep', '999'], volumes: [{ name }] }];
    await client.apply({
      services: Object.fromEntries(names.map(toService)),
      volumes: { saved: { backup: { live: true } }, cache: { backup: false } },
    });
    const waitForStates = (expected: string) =>
      waitFor(
        expected,
        async () => (await client.volumes.list()).map(({ state }) => state).join() === expected,
      );
    await waitForStates('ready,ready,ready');
    writeFileSync(at('w1', 'saved', 'data', 'file'), '');
    await client.volumes.backup('saved');
    await client.cluster.pause();
    for (const name of names) rmSync(at('w1', name), { recursive: true });
    await waitForStates('missing,missing,missing');

    const transport = createHttpTransport(local.credentials);
    t.teardown(() => transport.close());
    const call = async (name: never, input: object = {}) => {
      const request = { params: {}, query: {}, body: null, ...input } as never;
      const result = await transport.call(local.addresses[0] ?? '', name, request, {
        timeoutMs: 60_000,
      });
      if (result.kind === 'ok') return result.response;
      throw result.kind === 'rejected' ? fromProblem(result.problem) : new Error(result.reason);
    };
    const restore = (reinstalled: string[], keys: string[]) =>
      restoreVolumes({ call } as never, { reinstalled } as unknown as RestoreRecord, keys);
    t.same(await restore(['other'], [key]), []);
    t.notOk(existsSync(at('w1', 'saved')), 'the disk of a survivor may only be unmounted');
    t.match(await restore(['w1'], []), [{ code: 'recoveryKeyWrong' }]);
    t.same(await restore(['w1'], [key]), []);
    await waitForStates('ready,missing,ready');
    t.ok(existsSync(at('w1', 'saved', 'data', 'file')));
    t.match(
      describeBlockedVolume(await client.volumes.get('plain')),
      /write backup: false.*quorate volumes restore plain$/,
    );
  },
);
