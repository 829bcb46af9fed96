/** The submits of a group commit in the order of the calls. */

import { QuorateClient, type QuorateClientOptions } from '../../../../src/client/index.ts';
import { QuorateError } from '../../../../src/protocol/errors.ts';
import { FakeCluster } from '../../../support/client/fake-cluster.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';
import { ServiceCluster } from '../../../support/services/service-cluster.ts';

const run = { type: 'handler', name: 'work' } as const;

/** Requests stay on their way until `deliver` is called. `sent` has the ids of each. */
function setUp(options: Pick<QuorateClientOptions, 'middleware'> = {}) {
  const clock = new ManualClock();
  const cluster = new FakeCluster(clock);
  const port = cluster.port();
  const sent: string[] = [];
  const gates: (() => void)[] = [];
  const call: typeof port.call = async (address, name, input, callOptions) => {
    if (name === 'submitTasks') {
      const ids = (input.body as { id: string }[]).map(({ id }) => id).join('');
      sent.push('wait' in (input.query as object) ? `${ids} waits` : ids);
      await new Promise<void>((resolve) => gates.push(resolve));
    }
    return port.call(address, name, input, callOptions);
  };

  const client = new QuorateClient({
    managers: cluster.addresses,
    transport: { ...port, call },
    clock,
    ...options,
  });

  const letClientSend = async () => {
    await clock.advance(1);
    await settle();
  };
  const deliver = async () => {
    for (const open of gates.splice(0)) open();
    await letClientSend();
  };
  const submit = (id: string, more: object = { group: 'g' }) => client.submit({ id, run, ...more });
  return { client, sent, letClientSend, deliver, submit };
}

t.test('a group has one request in flight, and other tasks pass it', async (t) => {
  const { client, sent, letClientSend, deliver, submit } = setUp();

  const calls: Promise<unknown>[] = [submit('a')];
  await letClientSend();

  // `b` waits for `a`. `x` has no group and `y` is in another queue, so both pass.
  calls.push(submit('b'), submit('x', {}), submit('y', { group: 'g', queue: 'other' }));
  await letClientSend();

  // These wait too: they are in the group, or depend on such a task, or share its call.
  calls.push(submit('c', { group: 'g', queue: 'work' }), submit('d', { dependsOn: ['c'] }));
  calls.push(
    client.submitMany([
      { id: 'e', run, group: 'g' },
      { id: 'f', run },
    ]),
  );
  await letClientSend();
  t.same(sent, ['a', 'xy']);

  await deliver();
  t.same(sent, ['a', 'xy', 'bcdef']);
  await deliver();
  await Promise.all(calls);
});

t.test('the request of a run with a group does not wait for its result', async (t) => {
  const { client, sent, letClientSend } = setUp();
  for (const options of [{ id: 'a', group: 'g' }, { id: 'b' }]) {
    client.run('work', null, options).catch(() => {});
    await letClientSend();
  }
  // "waits" marks a request that stays open for the result, which would hold up a group.
  t.same(sent, ['a', 'b waits']);
  await client.close();
});

t.test('middleware that is slow, refuses or submits a task keeps the order', async (t) => {
  const { client, sent, letClientSend, deliver, submit }: ReturnType<typeof setUp> = setUp({
    middleware: [
      async (task, next) => {
        if (task.id === 'a') await submit('n');
        if (task.id === 'c') throw new Error('refused');
        return next(task);
      },
    ],
  });

  const calls = Promise.allSettled([
    client.submitMany(['a', 'b'].map((id) => ({ id, run, group: 'g' }))),
    submit('c'),
    submit('d'),
  ]);
  await letClientSend();
  await deliver();
  await deliver();

  // The middleware of `a` has submitted `n` first, `c` was refused, and `d` has not overtaken.
  t.same(sent, ['n', 'abd']);
  t.same(
    (await calls).map(({ status }) => status),
    ['fulfilled', 'rejected', 'fulfilled'],
  );
});

t.test('a part of a large request does not overtake one that must be sent again', async (t) => {
  const cluster = await ServiceCluster.open([]);
  const { replica } = cluster.sim.leader;
  const propose = replica.propose.bind(replica);
  let parts = 0;
  replica.propose = (commands, ...rest) =>
    commands[0]?.type === 'submit' && ++parts === 2
      ? Promise.reject(new QuorateError('overloaded', 'try again'))
      : propose(commands, ...rest);

  // Each task is so large that the leader proposes it as a part of its own. The second part fails.
  const body = ['a', 'b', 'c'].map((id) => ({
    id,
    group: 'g',
    run: { ...run, input: 'x'.repeat(200_000) },
  }));
  const { results } = await cluster.call('submitTasks', { body });

  t.same(
    results.map(({ error }) => error?.code),
    [undefined, 'overloaded', 'overloaded'],
  );
});
