/**
 * A client that reaches the managers through one address, in virtual time.
 *
 * `requests` lists each call by its route, with " at ADDRESS" if it bypassed the proxy.
 * `usesSystemCas` means that the client trusts public certificates instead of the CA of its
 * cluster.
 */

import { QuorateClient } from '../../../../src/client/index.ts';
import { createAddressPolicy } from '../../../../src/client/managers/learned-address.ts';
import { parseResponse } from '../../../../src/client/transport/response.ts';
import type { Transport } from '../../../../src/protocol/transport.ts';
import { sleep } from '../../../../src/shared/clock.ts';
import { FakeCluster } from '../../../support/client/fake-cluster.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { seededRandom } from '../../../support/seeded-random.ts';

const run = { type: 'exec' as const, argv: ['true'] };
const PROXY_IDLE_MS = 3000;

/** What the client makes of a proxy's HTML error page. */
const proxyError = (status: number, retryAfter?: string) =>
  parseResponse<never>('', status, [Buffer.from('<html>')], 6, { retryAfter });

/** Unless `isDirect`, packets to the managers' own addresses vanish. */
function setUp(proxy: string, { usesSystemCas = true, isDirect = false } = {}) {
  const clock = new ManualClock();
  const cluster = new FakeCluster(clock);
  const port = cluster.port();
  const requests: string[] = [];

  const call: Transport['call'] = async (address, name, input, options) => {
    requests.push(address === proxy ? name : `${name} at ${address}`);
    if (address !== proxy) {
      if (isDirect) return port.call(address, name, input, options);
      await sleep(clock, options.timeoutMs);
      return { kind: 'unreachable', sent: false, reason: 'no connection' };
    }

    const result = await port.call(cluster.leader ?? '', name, input, { timeoutMs: PROXY_IDLE_MS });
    return result.kind === 'unreachable' && result.retryAfterMs === undefined
      ? proxyError(504)
      : result;
  };

  const transport = { ...port, call, usesSystemCas };
  const client = new QuorateClient({
    managers: [proxy],
    transport,
    clock,
    random: seededRandom(1),
  });

  /** Resolves with the virtual time that the call takes. */
  const time = async (pending: Promise<unknown>): Promise<number> => {
    let isDone = false;
    void Promise.allSettled([pending]).then(() => {
      isDone = true;
    });
    const ms = await clock.until(() => isDone, 'the call ends', 60_000);
    await pending;
    return ms;
  };
  return { clock, cluster, client, requests, time };
}

t.test('a learned address is never weaker than the given ones', async (t) => {
  const named = ['http://m', 'https://m', 'http+unix://m'];
  for (const [given, usesSystemCas, expected] of [
    [['https://a'], true, []],
    [['HTTPS://a'], false, ['https://m']],
    [['https://a', 'http://b'], true, named],
    [['http+unix://a'], false, []],
  ] as const)
    t.same(named.filter(createAddressPolicy(given, usesSystemCas).allows), expected);
});

t.test(
  'a client of an HTTPS proxy never calls a manager over HTTP, even after a lost answer',
  async (t) => {
    for (const usesSystemCas of [true, false]) {
      const { cluster, client, requests, time } = setUp('https://proxy', {
        usesSystemCas,
        isDirect: true,
      });
      cluster.intercept = () => (requests.length === 1 ? 'lose' : null);

      for (let n = 0; n < 3; n++) await time(client.submit({ run }));
      t.same(
        requests.filter((request) => request.includes(' at ')),
        [],
      );
    }
  },
);

t.test('no submit waits for a leader that cannot be reached', async (t) => {
  for (const [proxy, others] of [
    ['https://proxy', []],
    ['http://proxy', ['getCluster', 'getLeader', 'getLeader at http://m1:1']],
  ] as const) {
    const { client, requests, time } = setUp(proxy);
    for (let n = 0; n < 5; n++) t.ok((await time(client.submit({ run }))) < 50);
    t.equal(requests[0], 'submitTasks');
    t.same(requests.toSorted(), [...others, ...Array(5).fill('submitTasks')]);
  }
});

t.test('a leader that answers at its own address gets the later calls', async (t) => {
  const { clock, client, requests, time } = setUp('http://follower', { isDirect: true });
  await time(client.submit({ run }));
  await clock.advance(50);

  await time(client.submit({ run }));
  t.equal(requests.at(-1), 'submitTasks at http://m1:1');
});

t.test('a slow first call is not sent again when the leader is found', async (t) => {
  const { clock, cluster, client } = setUp('http://follower', { isDirect: true });
  cluster.intercept = ({ name }) => (name === 'submitTasks' ? 'hang' : null);

  void client.submit({ run });
  await clock.advance(PROXY_IDLE_MS - 100);
  t.equal(cluster.count('submitTasks'), 1);
});

t.test(
  "a proxy's errors are retried as unknown outcomes, after the pause that it asks for",
  async (t) => {
    const { cluster, client, requests, time } = setUp('https://proxy');
    for (const status of [429, 502, 503, 504]) {
      const failures = [proxyError(status, '1')];
      cluster.intercept = () => failures.pop() ?? null;
      const ms = await time(client.submit({ run }));
      t.ok(ms >= 1000 && ms < 1200, `${status}: ${ms} ms`);
    }
    // Four submits that were each sent twice, and one more request.
    t.equal(requests.length, 9, 'one probe, for the retry window');

    cluster.intercept = () => proxyError(502);
    await t.rejects(time(client.submit({ run })), {
      code: 'outcomeUnknown',
      message: /status 502/,
    });
    t.ok(requests.length < 40, `${requests.length} requests`);
    t.match(proxyError(413), { problem: { code: 'bodyTooLarge' } }, 'so a batch is halved');
  },
);

t.test("a wait outlives the proxy's idle timeout", async (t) => {
  const { client, time } = setUp('https://proxy');
  await time(client.submit({ id: 'a', run }));
  const ms = await time(client.getTask('a', { wait: 8000 }));
  t.ok(ms >= 8000 && ms < 8200, `${ms} ms`);
});
