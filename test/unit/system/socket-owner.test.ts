import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { SocketOwners } from '../../../system/socket-owner.ts';
import t from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';

const CONNECTION = {
  localAddress: '127.0.0.1',
  localPort: 0x1bbd,
  remoteAddress: '127.0.0.1',
  remotePort: 0x9c40,
  destroyed: false,
};
const SERVER = '0100007F:1BBD';
const CALLER = '0100007F:9C40';

const row = (local: string, remote: string, user: number, inode = 77): string =>
  `   3: ${local} ${remote} 01 00000000:00000000 00:00000000 00000000 ${String(user).padStart(5)}        0 ${inode} 1 0\n`;

/** A kernel whose table for IPv4 has one page, and whose table for IPv6 is empty. */
const withTable = (read: () => Promise<string>): SocketOwners =>
  new SocketOwners(async function* (table) {
    if (table.endsWith('tcp')) yield await read();
  });
const findIn = (table: string) => withTable(async () => table).findCaller(CONNECTION);

t.test("only the row of the caller's open socket counts", async (t) => {
  t.equal(await findIn(row(SERVER, CALLER, 0) + row(CALLER, SERVER, 1000)), 1000);
  t.equal(await findIn(row(SERVER, CALLER, 0)), 'unknown', 'our own end');
  t.equal(await findIn(row(CALLER, SERVER, 0, 0)), 'hungUp', 'a closed socket is listed as root');
  t.equal(
    await findIn(row('0200007F:9C40', SERVER, 0)),
    'unknown',
    'the same port of another address',
  );
});

t.test('a connection that was reset has hung up', async (t) => {
  const owners = withTable(async () => '');
  t.equal(await owners.findCaller({ ...CONNECTION, destroyed: true }), 'hungUp');
  t.equal(await owners.findCaller({ ...CONNECTION, remoteAddress: undefined }), 'hungUp');
});

t.test('a search ends at its row, which may span two pages', async (t) => {
  const text = row(SERVER, CALLER, 0) + row(CALLER, SERVER, 1000);
  for (let cut = 0; cut < text.length; cut++) {
    const owners = new SocketOwners(async function* (table) {
      if (table.endsWith('6')) throw new Error('the second table was read');
      yield* [text.slice(0, cut), text.slice(cut)];
      throw new Error('a further page was read');
    });
    if ((await owners.findCaller(CONNECTION)) !== 1000) t.fail(`cut at ${cut}`);
  }
  t.pass('wherever the first page ends');
});

t.test('a row that the kernel has skipped is looked for again', async (t) => {
  const tables = ['', '', row(CALLER, SERVER, 1000)];
  t.equal(await withTable(async () => tables.shift() ?? '').findCaller(CONNECTION), 1000);
});

t.test('connections share a read, but not one that began before they came', async (t) => {
  const reads: ((table: string) => void)[] = [];
  const owners = withTable(() => new Promise((resolve) => reads.push(resolve)));
  const nextTurn = () => new Promise(setImmediate);

  const first = owners.findCaller(CONNECTION);
  await nextTurn();
  const burst = Array.from({ length: 100 }, () => owners.findCaller(CONNECTION));
  reads[0]?.(row(CALLER, SERVER, 0));
  await nextTurn();
  reads[1]?.(row(CALLER, SERVER, 1000));

  t.equal(await first, 0);
  t.same(new Set(await Promise.all(burst)), new Set([1000]));
  t.equal(reads.length, 2);
});

t.test('a read that fails does not spoil the next one', async (t) => {
  let reads = 0;
  const owners = withTable(async () => {
    if (reads++ === 0) throw new Error('EMFILE');
    return row(CALLER, SERVER, 1000);
  });
  await t.rejects(owners.findCaller(CONNECTION), /EMFILE/);
  t.equal(await owners.findCaller(CONNECTION), 1000);
});

for (const [host, target] of [
  ['127.0.0.1', '127.0.0.1'],
  ['127.0.0.1', '::ffff:127.0.0.1'],
  ['::1', '::1'],
] as const)
  t.test(`the kernel names the user who connects to ${target}`, NEEDS_LINUX, async (t) => {
    const server = createServer().listen(0, host);
    t.teardown(() => server.close());
    const accepted = once(server, 'connection');
    let client: Socket;
    try {
      await Promise.race([once(server, 'listening'), accepted]);
      client = connect((server.address() as AddressInfo).port, target);
      await once(client, 'connect');
    } catch (error) {
      if (!target.includes(':')) throw error;
      return void t.pass('this machine has no IPv6', { skip: true });
    }

    const [socket] = (await accepted) as [Socket];
    t.equal(await new SocketOwners().findCaller(socket), process.geteuid?.());
    client.destroy();
    socket.destroy();
  });
