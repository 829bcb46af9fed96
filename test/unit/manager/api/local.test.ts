/** Calls within a process pass the same checks as those over HTTP. */

import { LocalTransport } from '../../../../src/client/transport/local.ts';
import type { Authorizer } from '../../../../src/manager/api/access/authorizer.ts';
import type { CallContext } from '../../../../src/manager/api/api.ts';
import { BodyBudget, MAX_FULL_SIZE_BODIES } from '../../../../src/manager/api/http/body-budget.ts';
import { Replies } from '../../../../src/manager/api/http/replies.ts';
import { LocalServer } from '../../../../src/manager/api/local.ts';
import { BURST_MS } from '../../../../src/manager/overload/waitlist.ts';
import { WorkQueue } from '../../../../src/manager/overload/work-queue.ts';
import { QuorateError } from '../../../../src/protocol/errors.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { VirtualClock } from '../../../../src/testing/virtual-clock.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

const MAX_BODY_BYTES = 20_000;
const TIMEOUT_MS = 60_000;

/** A server whose submits never end, and whose stream of events has no end either. */
function open(t: Test) {
  const clock = new VirtualClock(0);
  t.teardown(() => clock.close());

  /** `signals` has the abort signal of each call that reached a handler. `lines` counts events. */
  const state = { signals: [] as AbortSignal[], lines: 0, isRevoked: false, isBusy: false };
  const work = new WorkQueue(clock, { serveConsensus() {}, holdsSubmits: () => state.isBusy });
  const admit: Authorizer['admit'] = (_rule, authorization) => {
    if (state.isRevoked || authorization !== 'Bearer t') throw new QuorateError('tokenInvalid', '');
    return null as never;
  };
  const handlers = {
    submitTask: (_: unknown, { signal }: CallContext) =>
      new Promise(() => state.signals.push(signal)),
    async *watchEvents(_: unknown, { signal }: CallContext) {
      state.signals.push(signal);
      for (;;) yield [++state.lines];
    },
  };

  const server = new LocalServer({
    handlers: handlers as never,
    work,
    authorizer: { admit } as Authorizer,
    bodies: new BodyBudget(MAX_BODY_BYTES),
    replies: new Replies(silentLogger, clock, work, MAX_BODY_BYTES),
    clock,
  });
  const transport: LocalTransport = new LocalTransport(
    server.connect((response) => transport.onResponse(response)),
    clock,
  );
  transport.setToken('t');

  /** Submits an input of `bytes`, and returns the error code, or else the kind of the result. */
  const submit = async (bytes = 0, more = {}): Promise<string> => {
    const body = {
      run: { type: 'handler', name: 'a', input: 'x'.repeat(bytes) },
      ...more,
    } as const;
    const input = { params: {}, query: {}, body };
    const result = await transport.call('', 'submitTask', input, { timeoutMs: TIMEOUT_MS });
    return result.kind === 'rejected' ? result.problem.code : result.kind;
  };
  return { clock, state, server, transport, submit };
}

t.test('a call is validated, and a revoked token also ends a long poll', async (t) => {
  const { clock, state, submit } = open(t);
  t.equal(await submit(0, { unknown: 1 }), 'invalidRequest');

  const waiting = submit();
  state.isRevoked = true;
  t.equal(await submit(), 'tokenInvalid');

  // The token of a waiting call is checked again within a second.
  clock.move(1000);
  t.same([await waiting, state.signals.map(({ aborted }) => aborted)], ['tokenInvalid', [true]]);
});

t.test('bodies have a limit and a budget, which a timeout frees', async (t) => {
  const { clock, server, submit } = open(t);
  t.equal(await submit(MAX_BODY_BYTES), 'bodyTooLarge');

  // Calls that never end use up the budget.
  const held = Array.from({ length: MAX_FULL_SIZE_BODIES }, () => submit(19_000));
  t.equal(await submit(19_000), 'overloaded');

  clock.move(TIMEOUT_MS);
  t.same([...new Set(await Promise.all(held))], ['unreachable']);

  // The budget is free again, so this call reaches its handler before the server closes.
  const admitted = submit(19_000);
  server.close();
  t.same([await admitted, await submit()], ['outcomeUnknown', 'shuttingDown']);
});

t.test('a submit that waits too long for its turn is shed', async (t) => {
  const { clock, state, submit } = open(t);
  state.isBusy = true;

  const waiting = submit();
  clock.move(BURST_MS + 1);

  t.same([await waiting, state.signals], ['overloaded', []]);
});

t.test('a stream is read no faster than its reader, and ends with it', async (t) => {
  const { clock, state, transport } = open(t);
  const options = { silenceMs: TIMEOUT_MS, signal: new AbortController().signal };
  const opened = await transport.follow('', { params: {}, query: {}, body: null }, options);

  for await (const line of opened.kind === 'ok' ? opened.lines : []) {
    await clock.idle();
    if (Number(line) === 3) break;
  }

  t.same([state.lines, state.signals[0]?.aborted], [3, true]);
});
