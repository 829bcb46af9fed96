/**
 * The AWS SDK runs in its own thread. test/e2e/backups/stores.test.ts uses that thread with real
 * stores.
 */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { openStore } from '../../../src/backups/store.ts';
import { slow } from '../../support/slow.ts';

const ADDRESS = { to: 's3://bucket', endpoint: 'http://127.0.0.1:9', region: 'here' };
const CREDENTIALS = { accessKeyId: 'id', secretAccessKey: 'secret' };

slow.test(
  "the caller's thread never loads the SDK, and an idle store keeps no process alive",
  async (t) => {
    const script = `
    import('${new URL('../../../src/backups/store.ts', import.meta.url)}').then(async ({ openStore }) => {
      const store = await openStore(${JSON.stringify(ADDRESS)}, ${JSON.stringify(CREDENTIALS)});
      const url = await store.signDownload('key');
      const loaded = Object.keys(require.cache).filter((path) => /@aws-sdk|@smithy/.test(path));
      console.log(JSON.stringify({ url, loaded }));
    });`;

    const { stdout } = await promisify(execFile)(process.execPath, ['-e', script]);
    t.match(JSON.parse(stdout), { url: /\/bucket\/key\?.*X-Amz-Signature=/, loaded: [] });
  },
);

slow.test('an abort ends the calls and the downloads of one store only', async (t) => {
  // The key `whole` gets a full response, `half` one that never ends, and any other key none.
  const server = createServer(({ url }, response) => {
    if (url?.includes('whole')) response.end('all of it');
    else if (url?.includes('half')) response.write('half of it');
  }).listen(0, '127.0.0.1');
  t.teardown(() => void server.close());
  await once(server, 'listening');
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;

  const controller = new AbortController();
  const { signal } = controller;
  const aborted = await openStore({ ...ADDRESS, endpoint }, CREDENTIALS, { signal });
  const other = await openStore({ ...ADDRESS, endpoint }, CREDENTIALS);
  t.teardown(() => other.close());

  const download: Promise<unknown> = buffer(
    (await aborted.get('half')) as AsyncIterable<Uint8Array>,
  );
  const deletion = aborted.delete('silent');
  const [{ socket }] = await once(server, 'request');

  controller.abort(new Error('no longer the leader'));
  await Promise.all([
    once(socket, 'close'),
    ...[download, deletion, aborted.delete('later')].map((call) =>
      t.rejects(call, { message: 'no longer the leader' }),
    ),
  ]);

  const body = (await other.get('whole')) as AsyncIterable<Uint8Array>;
  t.equal(`${await buffer(body)}`, 'all of it');
});
