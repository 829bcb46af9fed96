/** An overloaded leader treats the callers of a follower as it would treat its own callers. */
import { Client } from 'undici';
import { createHttpTransport } from '../../../../src/client/transport/http-call.ts';
import type { CallContext } from '../../../../src/manager/api/api.ts';
import { MAX_DELAY_MS } from '../../../../src/manager/overload/waitlist.ts';
import { QuorateError } from '../../../../src/protocol/errors.ts';
import { TIMEOUT_HEADER } from '../../../../src/protocol/routes.ts';
import t from '../../../support/exact-tap.ts';
import { serve, TASK } from '../../../support/manager/http-helpers.ts';
import {
  CALL_MS,
  EMPTY_INPUT,
  InProcessCluster,
} from '../../../support/manager/in-process-cluster.ts';
import { ManualClock } from '../../../support/manual-clock.ts';

t.test("the leader queues a forwarded call by its caller's timeout", async (t) => {
  const cluster = await InProcessCluster.open(t, 3);
  const { work } = cluster.at(await cluster.leads()).replica;
  const added = t.capture(work, 'add', work.add);
  const follower = cluster.closing(new Client(cluster.addressOf(cluster.follower)));
  const submit = async (timeoutMs: number, query = ''): Promise<unknown> => {
    const { body } = await follower.request({
      method: 'POST',
      path: `/v1/tasks${query}`,
      headers: { 'content-type': 'application/json', [TIMEOUT_HEADER]: String(timeoutMs) },
      body: JSON.stringify(TASK),
    });
    await body.dump();
    return added().find(({ args }) => args[0] === 'submit')?.args[3];
  };

  t.equal(await submit(2000), 'short');
  t.equal(await submit(CALL_MS), 'veryLong');
  t.equal(await submit(CALL_MS, '?wait=1ms'), 'long', 'a long poll needs its time for the wait');
});

t.test("a follower learns a caller's conduct from the leader's responses", async (t) => {
  const clock = new ManualClock();
  let leader = { delayMs: 0, rejects: false };
  let patience: string | undefined;
  const listNodes = async (_input: unknown, context: CallContext): Promise<never> => {
    const getPatience = context.beginForwarding?.();
    await clock.advance(leader.delayMs);
    patience = getPatience?.();
    throw new QuorateError(leader.rejects ? 'overloaded' : 'nodeNotFound', 'as the test wants it');
  };
  const { server, base } = await serve({ listNodes }, { clock });
  const connection = new Client(base);
  t.teardown(() => connection.close().then(() => server.close(0)));
  const classify = async (headers = {}, path = '/v1/nodes'): Promise<unknown> => {
    await (await connection.request({ method: 'GET', path, headers })).body.dump();
    return patience;
  };

  t.equal(await classify(), 'newcomer');
  leader = { delayMs: MAX_DELAY_MS, rejects: false };
  t.equal(await classify(), 'short', 'after a quick response');
  leader = { delayMs: MAX_DELAY_MS, rejects: true };
  t.equal(await classify(), 'eager', 'right after a delayed response');
  t.equal(await classify(), 'insistent', 'right after a rejection');

  t.equal(await classify({ [TIMEOUT_HEADER]: '5000' }), 'long');
  t.equal(await classify({ [TIMEOUT_HEADER]: '4900' }), 'short', 'the wait at the follower counts');
  t.equal(
    await classify({ [TIMEOUT_HEADER]: '9000' }, '/v1/nodes?text=await=/exec'),
    'veryLong',
    'a value in the URL does not make a long poll',
  );
});

t.test('a polite call does not wait for the connections that a flood occupies', async (t) => {
  const { server, base } = await serve({ getOverview: () => new Promise(() => {}) });
  const transport = createHttpTransport({ maxConnections: 1 });
  t.teardown(() => transport.close().then(() => server.close(0)));
  const forward = (name: 'getOverview' | 'listNodes', patience: string) =>
    transport.call(base, name, EMPTY_INPUT, { timeoutMs: CALL_MS, getPatience: () => patience });

  const flood = forward('getOverview', 'insistent');
  t.match(await Promise.race([flood, forward('listNodes', 'short')]), { kind: 'ok' });
});
