/** The lookups of host names, with a name server that answers when the test tells it to. */
import dns, { type LookupAddress } from 'node:dns';
import { createHttpTransport } from '../../../src/client/transport/http-call.ts';
import { HostNames } from '../../../src/shared/host-names.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock, settle } from '../../support/manual-clock.ts';
import { listen, openTransport, PATIENCE_MS, sendJson } from '../client/http-helpers.ts';

function createWorld() {
  const clock = new ManualClock();
  const queries: { resolve(addresses: LookupAddress[]): void; reject(error: Error): void }[] = [];
  const names = new HostNames(
    () => new Promise((resolve, reject) => queries.push({ resolve, reject })),
    clock,
  );

  return {
    clock,
    queries,
    /** `result` becomes the address, or the code of the error. */
    lookUp(options = { usesLastAnswer: false }) {
      const attempt = { result: 'waiting' };
      names.getConnectOptions(options).lookup('m1', {}, (error, address) => {
        attempt.result = String(error?.code ?? address);
      });
      return attempt;
    },
    async answer(address: string) {
      queries.at(-1)?.resolve([{ address, family: 4 }]);
      await settle();
    },
    async fail(code: string) {
      queries.at(-1)?.reject(Object.assign(new Error(code), { code }));
      await settle();
    },
  };
}

const VERIFIED = { usesLastAnswer: true };

t.test('attempts share a lookup, and its answer lasts as long as the lookup took', async (t) => {
  const { clock, queries, lookUp, answer } = createWorld();
  const attempts = [lookUp(), lookUp()];
  await clock.advance(3000);
  await answer('10.0.0.1');

  await clock.advance(2900);
  attempts.push(lookUp());
  await settle();
  t.same(attempts, new Array(3).fill({ result: '10.0.0.1' }));
  t.equal(queries.length, 1);

  await clock.advance(200);
  const later = lookUp();
  await answer('10.0.0.2');
  t.equal(later.result, '10.0.0.2', 'a name that has moved is looked up again');
});

t.test('only a verified connection uses the last answer of a slow or failing name', async (t) => {
  const { clock, lookUp, answer, fail } = createWorld();
  lookUp();
  await answer('10.0.0.1');

  const [plain, verified] = [lookUp(), lookUp(VERIFIED)];
  await clock.advance(499);
  t.equal(verified.result, 'waiting');
  await clock.advance(2);
  t.same([plain.result, verified.result], ['waiting', '10.0.0.1']);

  const duringFailure = lookUp(VERIFIED);
  await fail('EAI_AGAIN');
  t.same([plain.result, duringFailure.result], ['EAI_AGAIN', '10.0.0.1']);

  const afterMove = lookUp(VERIFIED);
  await answer('10.0.0.2');
  t.equal(afterMove.result, '10.0.0.2', 'a timely answer wins');
});

t.test('"no such name" erases the last answer', async (t) => {
  const { lookUp, answer, fail } = createWorld();
  lookUp();
  await answer('10.0.0.1');

  for (const code of ['ENOTFOUND', 'EAI_AGAIN']) {
    const attempt = lookUp(VERIFIED);
    await fail(code);
    t.equal(attempt.result, code);
  }
});

t.test('the time for connecting begins after a slow lookup', async (t) => {
  const { address } = await listen(t, (_request, response) => sendJson(response, 200, {}));
  const { lookup } = dns;
  t.teardown(() => void Object.assign(dns, { lookup }));
  const asked = new Promise<(error: null, addresses: LookupAddress[]) => void>((resolve) => {
    Object.assign(dns, { lookup: (_host: string, _options: object, done: never) => resolve(done) });
  });

  const clock = new ManualClock();
  const transport = createHttpTransport({ clock });
  t.teardown(() => transport.close());
  const url = address.replace('127.0.0.1', 'slow.test');
  const input = { params: {}, query: {}, body: null };
  const result = transport.call(url, 'getSettings', input, { timeoutMs: PATIENCE_MS });

  const answer = await asked;
  await clock.advance(3300);
  answer(null, [{ address: '127.0.0.1', family: 4 }]);
  t.match(await result, { kind: 'ok' });
});

t.test('a forwarded call that gets noLeader leaves no connection to be used again', async (t) => {
  const held: (() => void)[] = [];
  const usedSockets = new Set<unknown>();
  const { address } = await listen(t, (request, response) => {
    usedSockets.add(request.socket);
    held.push(() => sendJson(response, 503, { code: 'noLeader', detail: 'm2 leads', status: 503 }));
    // The first two calls overlap, so that they open two connections.
    if (usedSockets.size >= 2) for (const respond of held.splice(0)) respond();
  });
  const transport = openTransport(t);
  const input = { params: {}, query: {}, body: null };
  const call = (forwarded: boolean) =>
    transport.call(address, 'getSettings', input, { timeoutMs: PATIENCE_MS, forwarded });

  await Promise.all([call(false), call(false)]);
  await call(true);
  t.equal(usedSockets.size, 2, 'a call that is not forwarded keeps its connection');
  t.match(await call(true), { kind: 'rejected', problem: { code: 'noLeader' } });
  t.equal(usedSockets.size, 3);
});
