/** Deliveries over real HTTP, to a server that responds as the providers document it. */
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Courier } from '../../../../src/manager/notify/delivery.ts';
import { formatRequest } from '../../../../src/manager/notify/formats.ts';
import { createTestItem } from '../../../../src/manager/notify/message.ts';
import { createHttpSend } from '../../../../src/manager/notify/send.ts';
import type { ChannelFormat, Delivery } from '../../../../src/model/channel.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';

async function setUp(t: Test, format: ChannelFormat) {
  const requests: IncomingMessage[] = [];
  const receiver = { respond: (response: ServerResponse): unknown => response.end('OK') };
  const server = createServer((request, response) => {
    requests.push(request.resume());
    receiver.respond(response);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());

  const clock = new ManualClock();
  const send = createHttpSend('1.2.3');
  const context = { send, clock, logger: silentLogger, dateMs: () => clock.nowMs(), count() {} };
  const channel = { name: 'ops', format, include: [], exclude: [] };
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/hook?thread_id=7`;
  const createCourier = (last: Delivery | null = null) =>
    new Courier(context, channel, { url, authorization: null }, last);

  const items = [createTestItem('ops', 0)];
  const message = { clusterId: 'id', cluster: 'shop', manager: null, isTest: true, items };
  return { receiver, requests, clock, createCourier, request: formatRequest(channel, message) };
}

t.test('a heartbeat fails if the monitor says that it has ignored it', async (t) => {
  const { receiver, createCourier, request } = await setUp(t, 'heartbeat');
  for (const [body, error] of [
    ['OK', null],
    ['', null],
    ['{"ok":true}', null],
    ['OK (not found)', 'the monitor has no check with this URL'],
    [
      'OK (rate limited)',
      'the monitor has ignored the heartbeat, because its URL is called too often',
    ],
    ['{"ok":false,"msg":"Monitor not found"}', 'the monitor has no active check with this URL'],
  ] as const) {
    receiver.respond = (response) => response.end(body);
    t.equal((await createCourier().deliver(request)).error, error, body);
  }

  receiver.respond = (response) => response.write('a page that never ends');
  t.equal((await createCourier().deliver(request)).error, null);
});

t.test('Discord is asked to confirm the message, by the agent that it prescribes', async (t) => {
  const { requests, createCourier, request } = await setUp(t, 'discord');
  await createCourier().deliver(request);

  t.equal(requests[0]?.url, '/hook?thread_id=7&wait=true');
  t.match(requests[0]?.headers['user-agent'], /^DiscordBot \(\S+, 1\.2\.3\)$/);
});

t.test('only a deleted webhook of Discord is left alone until a test succeeds', async (t) => {
  for (const [format, status, isTriedAgain] of [
    ['discord', 404, false],
    ['discord', 500, true],
    ['ntfy', 404, true],
  ] as const) {
    const { receiver, clock, createCourier, request } = await setUp(t, format);
    const courier = createCourier();
    receiver.respond = (response) => response.writeHead(status).end();
    await courier.deliver(request);
    await clock.advance(86_400_000);
    t.equal(courier.isReady, isTriedAgain, `${format} ${status}`);
    t.equal(createCourier(courier.last).isReady, isTriedAgain, 'also for the next leader');

    receiver.respond = (response) => response.end();
    await courier.deliver(request);
    t.ok(courier.isReady);
  }
});

t.test('a path within the package is not offered as a link', async (t) => {
  const { request } = await setUp(t, 'alertmanager');
  const { annotations } = JSON.parse(request.body).alerts[0];
  t.same(
    [annotations.runbook, annotations.runbook_url],
    ['docs/operations/notifications.md', undefined],
  );
});
