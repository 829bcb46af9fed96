/** What a client does if a manager refuses a write because of its term. */
import { QuorateClient } from '../../../src/client/index.ts';
import { errorToProblem, WrongTermError } from '../../../src/protocol/errors.ts';
import type { Transport } from '../../../src/protocol/transport.ts';
import { FakeCluster, type Interceptor } from '../../support/client/fake-cluster.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { track } from './helpers.ts';

type Answer = ReturnType<Interceptor>;

const OK: Answer = { kind: 'ok', response: {} as never };
const wrongTerm = (term: number): Answer => ({
  kind: 'rejected',
  problem: errorToProblem(new WrongTermError('another term', term)),
});

/** The cluster is in term 7. Each try of `pause` gets the next answer, or else the last one. */
function setUp(...answers: Answer[]) {
  const clock = new ManualClock();
  const cluster = new FakeCluster(clock);
  const port = cluster.port();
  const terms: (number | null)[] = [];
  cluster.term = 7;
  cluster.intercept = ({ name }) =>
    name === 'pause' ? (answers[terms.length - 1] ?? answers.at(-1) ?? null) : null;

  const call: Transport['call'] = (address, name, input, options) => {
    if (options.stamp !== undefined) terms.push(options.stamp.term);
    return port.call(address, name, input, options);
  };
  const managers = cluster.addresses.slice(0, 1);
  const transport = { ...port, call };
  const client = new QuorateClient({ managers, transport, clock, requestTimeout: '8s' });
  return { clock, client, terms };
}

t.test('the write is repeated without a pause, even if the term has fallen', async (t) => {
  for (const term of [8, 2]) {
    const { client, terms } = setUp(wrongTerm(term), OK);
    await client.queues.pause('q');
    t.same(terms, [7, term]);
  }
});

t.test('endless refusals are paced, and do not hide a try without a response', async (t) => {
  const { clock, client, terms } = setUp('hang', wrongTerm(8));
  const paused = track(client.queues.pause('q'));
  await clock.advance(10_000);

  t.equal(paused.error?.code, 'outcomeUnknown');
  t.ok(terms.length > 3 && terms.length < 70, `${terms.length} tries`);
});
