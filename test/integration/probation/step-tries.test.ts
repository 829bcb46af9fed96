/** On which version each try of a failing step runs (src/model/services/probation.ts). */

import type { HandlerContext } from '../../../src/protocol/handlers.ts';
import { NonRetryableError, RetryAfterError } from '../../../src/worker/executors/errors.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { openFleet } from '../../support/probation/fleet.ts';

/** Runs one task, whose step always fails on version 2. Returns the version of each try. */
async function listTries(t: Test, maxAttempts: number, isFinal = (_tries: number) => false) {
  const tries: string[] = [];
  const createHandlers = (version: string) => ({
    mail: (_: unknown, { step }: HandlerContext) => {
      const send = (): void => {
        tries.push(version);
        if (version === 'v1') return;
        throw isFinal(tries.length) ? new NonRetryableError('no such user') : new Error('busy');
      };
      return step('send', send, { maxAttempts });
    },
  });

  const fleet = await openFleet(t, { v1: createHandlers('v1'), v2: createHandlers('v2') });
  await fleet.begin('v2');
  await fleet.submit();
  await fleet.finish();
  return tries;
}

t.test(
  'If a step has failed twice on the new version, or has one try left, it moves',
  async (t) => {
    t.same(await listTries(t, 5), ['v2', 'v2', 'v1']);
    t.same(await listTries(t, 2), ['v2', 'v1']);
  },
);

t.test('If a step has one try, or throws a NonRetryableError, it is not repeated', async (t) => {
  t.same(await listTries(t, 1), ['v2']);
  // Only the second failure would move the step.
  t.same(await listTries(t, 5, (tries) => tries === 2), ['v2', 'v2']);
});

t.test('If a step throws a RetryAfterError, the new version has not failed', async (t) => {
  const mail = (_: unknown, { step }: HandlerContext) =>
    step('send', () => Promise.reject(new RetryAfterError('too many mails', 5000)));
  const fleet = await openFleet(t, { v1: { mail }, v2: { mail } });
  await fleet.begin('v2');
  await fleet.submit();
  await fleet.elapse(2000);
  t.match(fleet.service.probation?.tallies, [{ hasStarted: true, latestFailure: null }]);
});
