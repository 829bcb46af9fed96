/** A new step in the place of a finished step never runs, unless its author says that it is new. */
import type { Handler, HandlerContext } from '../../../../src/index.ts';
import { RULES } from '../../../../src/model/versions.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { ONCE, raise, start } from '../../../support/sdk/step-cluster.ts';

/**
 * Runs `before` until it waits, and then deploys other code. In `code`, `+name` is an added step,
 * `zzz` and `nap` are short sleeps, `fail` throws for good, and `wait` waits for the signal `go`.
 */
async function startOrder(t: Test, before: string, options = {}) {
  const story = await start(t);
  const { cluster, client, log, effect } = story;
  let code = before;

  const perform = (word: string, { step, sleep, waitForSignal }: HandlerContext) => {
    if (word === 'wait') return waitForSignal('go');
    if (word === 'zzz' || word === 'nap') return sleep(word, 1);
    if (word === 'fail') throw Object.assign(new Error('no'), { nonRetryable: true });
    const name = word.replace('+', '');
    return step(name, effect(name), { added: word !== name });
  };
  const main: Handler = async (_, context) => {
    try {
      for (const word of code.split(' ')) await perform(word, context);
      return 'done';
    } catch (error) {
      if (error instanceof Error && error.name === 'StoppedError') log.push('caught');
      throw error;
    }
  };
  await story.submit(main, options);
  await cluster.advance('1s');

  const listAlerts = async () =>
    (await client.cluster.getAlerts()).filter(({ code }) => code === 'stepMismatch');
  const change = (after: string) => {
    code = after;
  };
  return { ...story, change, listAlerts };
}

t.test('a renamed step postpones its task, which continues after a repair', async (t) => {
  const order = await startOrder(t, 'charge wait ship wait', ONCE);
  const { client, log, change, listAlerts, outcomeAfter } = order;
  change('pay wait ship wait');
  await client.signal('main', 'go');

  t.equal(await outcomeAfter('1h'), 'pending');
  const [alert] = await listAlerts();
  t.match(alert, { subject: 'main', text: /1 task waits.*'pay'.*'charge'.*added: true/ });
  const { attempt, attempts } = await client.getTask('main');
  t.equal(attempt, 0);
  t.same(new Set(attempts.map(({ outcome }) => outcome)), new Set(['postponed']));
  t.equal((attempts.at(-1)?.assignedAt ?? 0) - (attempts.at(-2)?.assignedAt ?? 0), 300_000);

  await client.signal('main', 'go');
  change('charge wait ship wait');
  t.same([await outcomeAfter('6m'), log, await listAlerts()], ['done', ['charge', 'ship'], []]);
});

const CHANGES: [before: string, after: string, effects: string | null][] = [
  ['a b wait', 'a x b wait', null],
  ['a b wait', 'a +x b wait', 'a b x'],
  ['a b wait', 'a +x +y b wait c', 'a b x y c'],
  ['a b wait', 'a +x y b wait', null],
  ['a b wait', '+x a y wait', null],
  ['a b wait', 'a +x y wait', null],
  ['a b wait', 'a zzz y wait', null],
  ['a b c wait', 'b a y wait', null],
  ['a b wait', 'a +x wait c', 'a b x c'],
  ['a zzz b wait', 'a x zzz b wait', 'a b x'],
  ['zzz a wait', 'nap x wait', null],
  ['zzz a wait', 'nap a wait b', 'a b'],
  ['a b fail', 'a c', null],
  ['a b fail', 'a +c d', 'a b c d'],
];
for (const [before, after, effects] of CHANGES)
  t.test(`"${before}" becomes "${after}"`, async (t) => {
    const { client, log, change, listAlerts, outcomeAfter } = await startOrder(t, before);
    change(after);
    await (before.endsWith('fail') ? client.retry('main') : client.signal('main', 'go'));

    const outcome = await outcomeAfter('1m');
    if (effects === null) t.same([outcome, (await listAlerts()).length], ['pending', 1]);
    else t.same([outcome, log.join(' ')], ['done', effects]);
  });

t.test('a name with the time does not charge twice', async (t) => {
  const { cluster, log, effect, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step, sleep }) => {
    await step(`charge ${cluster.now()}`, effect('charge'));
    await sleep('rest', '1s');
  });
  t.same([await outcomeAfter('1m'), log], ['pending', ['charge']]);
});

t.test('a step has run alone although a wait has ended meanwhile', async (t) => {
  const { cluster, log, submit, outcomeAfter } = await start(t);
  let name = 'charge';
  await submit(async (_, { step, sleep }) => {
    const charge = () => cluster.sleep('2s').then(() => log.push(name));
    await Promise.all([sleep('pace', '1s'), step(name, charge)]);
    await sleep('rest', '1m');
  });
  await outcomeAfter('10s');
  name = 'pay';
  t.same([await outcomeAfter('5m'), log], ['pending', ['charge']]);
});

t.test('a cancel ends the task, without a step or a catch that misses its work', async (t) => {
  for (const after of ['pay wait', 'zzz pay wait']) {
    const { client, log, change, listAlerts, outcomeAfter } = await startOrder(t, 'charge wait');
    change(after);
    await client.signal('main', 'go');
    await outcomeAfter('20m');

    await client.cancel('main');
    t.same([await outcomeAfter('5s'), await listAlerts()], ['cancelled', []]);
    t.same(log, ['charge']);
    t.match((await client.getTask('main')).result?.error, containing("finished step 'charge'"));

    change('charge wait');
    await client.retry('main');
    t.equal(await outcomeAfter('1m'), 'done');
  }
});

t.test('a deadline fails the task', async (t) => {
  const deadline = new Date(2_000_000_600_000);
  const { client, log, change, outcomeAfter } = await startOrder(t, 'charge wait', { deadline });
  change('pay wait');
  await client.signal('main', 'go');

  t.same([await outcomeAfter('605s'), log], ['failed', ['charge']]);
  t.match((await client.getTask('main')).result?.error, /deadline.*'pay'/);
});

t.test('a cancelled saga whose step was renamed has its undoing outstanding', async (t) => {
  const { client, log, effect, submit, outcomeAfter } = await start(t);
  let name = 'charge';
  await submit(async (_, { step, sleep }) => {
    await step(name, effect(name), { undo: effect('refund') });
    await sleep('rest', '1m');
  });
  await outcomeAfter('1s');
  name = 'pay';
  await outcomeAfter('5m');

  await client.cancel('main');
  await outcomeAfter('5m');
  t.same([(await client.getTask('main')).undo, log], ['outstanding', ['charge']]);
});

t.test('a failed step that the handler has caught counts as finished', async (t) => {
  const { submit, outcomeAfter } = await start(t);
  let name = 'charge';
  await submit(async (_, { step, sleep }) => {
    await step(name, raise(new Error('timeout')), ONCE).catch(() => {});
    await sleep('rest', '1m');
  });
  await outcomeAfter('1s');
  name = 'pay';
  t.equal(await outcomeAfter('5m'), 'pending');
});

t.test('a handler that restarts from a checkpoint may skip its earlier steps', async (t) => {
  const { log, effect, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step, getCheckpoint, setCheckpoint }) => {
    const page = getCheckpoint<number>('page') ?? 0;
    await step(`page ${page}`, effect(page));
    await setCheckpoint('page', page + 1);
    if (page === 0) throw new Error('an outage');
    return 'done';
  });
  t.same([await outcomeAfter('1m'), log], ['done', [0, 1]]);
});

t.test('a step that a retry has withdrawn runs again before the later steps', async (t) => {
  const { client, log, effect, submit, outcomeAfter } = await start(t);
  let load = (): { readonly status: number } => new Response();
  await submit(async (_, { step }) => {
    const response = await step('load', load);
    await step('charge', effect('charge'));
    return response.status;
  });
  t.equal(await outcomeAfter('1m'), 'invalidStep');

  load = () => ({ status: 200 });
  await client.retry('main');
  t.same([await outcomeAfter('1m'), log], [200, ['charge']]);
});

t.test('a task that began before the rule runs a renamed step', async (t) => {
  const { renamedSteps } = RULES;
  Object.assign(RULES, { renamedSteps: Number.POSITIVE_INFINITY });
  t.teardown(() => void Object.assign(RULES, { renamedSteps }));
  const { client, log, change, outcomeAfter } = await startOrder(t, 'charge wait');

  change('pay wait');
  await client.signal('main', 'go');
  t.same([await outcomeAfter('1m'), log], ['done', ['charge', 'pay']]);
});
