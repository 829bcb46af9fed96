/** Signing blocks the event loop, so a manager queues up to 100 requests and signs them in turn. */
import { generateKeyPairSync } from 'node:crypto';
import { setImmediate as nextPass } from 'node:timers/promises';
import { createState } from '../../../../../../src/cluster/state/state.ts';
import { certificateHandlers } from '../../../../../../src/manager/api/handlers/access/certificates.ts';
import { createCa } from '../../../../../../src/manager/keys/certificates.ts';
import { ANONYMOUS } from '../../../../../../src/manager/shared/roles.ts';
import type { QuorateError } from '../../../../../../src/protocol/errors.ts';
import { systemRandom as random } from '../../../../../../src/shared/random.ts';
import t from '../../../../../support/exact-tap.ts';
import { ManualClock } from '../../../../../support/manual-clock.ts';

t.test(
  'a burst of requests for certificates is signed one per pass of the event loop, and its excess is rejected',
  async (t) => {
    const clock = new ManualClock();
    const state = createState();
    state.access.cas.push(createCa(random, 'c', clock.wallMs(), null));
    state.access.tokens.set('t', {
      id: 't',
      name: 't',
      role: 'worker',
      hash: '',
      createdAt: 0,
      expiresAt: null,
    });
    const replica = {
      state,
      leadershipConfirmed: true,
      propose: async () => [{ code: 'ok', revision: 1 }],
    };
    const { issueCertificate } = certificateHandlers({
      replica,
      config: { clusterId: 'c' },
      clock,
      random,
    } as never);

    const publicKey = generateKeyPairSync('ec', { namedCurve: 'P-256' }).publicKey.export({
      type: 'spki',
      format: 'pem',
    }) as string;
    const context = {
      forwarded: false,
      signal: new AbortController().signal,
      caller: { ...ANONYMOUS, role: 'worker', token: 't' },
    } as const;

    const outcomes: string[] = [];
    const requests = Array.from({ length: 101 }, (_, index) =>
      issueCertificate(
        { params: {}, query: {}, body: { kind: 'worker', name: `n${index}`, publicKey } },
        context,
      ).then(
        () => outcomes.push(`n${index}`),
        (error: QuorateError) => outcomes.push(error.code),
      ),
    );

    // Request 101 is rejected at once. Two passes then sign two certificates.
    await nextPass();
    await nextPass();
    t.same(outcomes, ['overloaded', 'n0', 'n1']);

    await Promise.all(requests);
    t.equal(outcomes.at(-1), 'n99');
  },
);
