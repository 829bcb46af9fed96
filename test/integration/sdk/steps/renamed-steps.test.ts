/** A new step in the place of a finished step never runs, unless its author says that it is new. */
import {
  type Handler,
  type HandlerContext,
  PostponeError,
  withMiddleware,
} from '../../../../src/index.ts';
import { taskId } from '../../../../src/model/ids.ts';
import { must } from '../../../../src/model/util/invariant.ts';
import { RULES } from '../../../../src/model/versions.ts';
import { traceAttempts } from '../../../../src/opentelemetry/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { openFleet } from '../../../support/probation/fleet.ts';
import { ONCE, raise, START, start } from '../../../support/sdk/step-cluster.ts';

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

for (const added of [false, true])
  t.test(`a deploy interrupts the step after a removed step (added: ${added})`, async (t) => {
    const { cluster, log, effect, submit, outcomeAfter } = await start(t);
    let isDeployed = false;
    await submit(async (_, { step }) => {
      await step('charge', effect('charge'));
      if (!isDeployed) await step('audit', effect('audit'));
      await step('ship', () => cluster.sleep('1m'), { added: isDeployed && added });
      await step('mail', effect('mail'));
      return 'done';
    });
    await cluster.advance('1s');

    isDeployed = true;
    await cluster.loseWorker();
    t.equal(await outcomeAfter('10m'), added ? 'done' : 'pending');
    t.same(log, ['charge', 'audit', ...(added ? ['mail'] : [])]);
  });

t.test('a name with the time does not charge twice', async (t) => {
  const { cluster, log, effect, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step, sleep }) => {
    await step(`charge ${cluster.now()}`, effect('charge'));
    await sleep('rest', '1s');
  });
  t.same([await outcomeAfter('1m'), log], ['pending', ['charge']]);
});

for (const error of [new Error('an outage'), new PostponeError('1s')])
  t.test(`the steps of a catch and a finally are not renamed after a ${error.name}`, async (t) => {
    const { cluster, log, submit, outcomeAfter } = await start(t);
    cluster.loseWorkerAtEachStep('main');
    await submit(async (_, { step }) => {
      try {
        await step('reserve', () => log.push('reserve'));
        if (cluster.now() === START) throw error;
        await step('charge', () => log.push('charge'));
        await step('ship', () => log.push('ship'));
        return 'done';
      } catch (caught) {
        await step('notify', () => log.push('notify'));
        throw caught;
      } finally {
        await step('audit', () => log.push('audit'));
      }
    });
    t.equal(await outcomeAfter('5m'), 'done');
    t.same([...new Set(log)], ['reserve', 'notify', 'audit', 'charge', 'ship']);
  });

for (const end of ['an error', 'a sleep'])
  t.test(`a name with the time does not charge twice after a catch and ${end}`, async (t) => {
    const { cluster, log, submit, outcomeAfter } = await start(t);
    await submit(async (_, { step, sleep, attempt }) => {
      try {
        if (attempt === 1) throw new Error('an outage');
        await step(`charge ${cluster.now()}`, () => log.push('charge'));
        await (end === 'a sleep' ? sleep('rest', '1s') : Promise.reject(new Error('an outage')));
      } catch (error) {
        await step('notify', () => log.push('notify'));
        throw error;
      }
    });
    t.same([await outcomeAfter('1m'), log], ['pending', ['notify', 'charge']]);
  });

t.test('tracing does not hide that the step of a catch is other work', async (t) => {
  const { log, submit, outcomeAfter } = await start(t);
  const { main } = withMiddleware(traceAttempts()).defineHandlers({
    async main(_: unknown, { step, attempt }) {
      if (attempt > 1) return step('charge', () => log.push('charge'));
      await step('notify', () => log.push('notify'));
      throw new Error('an outage');
    },
  });
  await submit(main as Handler);
  t.same([await outcomeAfter('1m'), log], [2, ['notify', 'charge']]);
});

t.test(
  'a handler that keeps postponing itself after a step adds nothing to its history',
  async (t) => {
    const poll: Handler = async (_, { step }) => {
      await step('order', () => {});
      throw new PostponeError('1s');
    };
    const fleet = await openFleet(t, { v1: { poll } });
    const id = taskId(await fleet.submit('poll'));
    const measureAfter = async (ms: number) => {
      await fleet.elapse(ms);
      return must(fleet.cluster.state.tasks.get(id)?.status.history, 'the task has begun').length;
    };
    t.equal(await measureAfter(2000), await measureAfter(5000));
  },
);

t.test('a repair after an error must not rename a step, even with another function', async (t) => {
  const { cluster, client, log, deploy, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => {
    await step('charge', () => log.push('charge'));
    throw new TypeError('a bug');
  });
  t.equal(await outcomeAfter('1m'), 'failed');

  await cluster.workers[0]?.close();
  await deploy((_, { step }) => step('pay', () => log.push('pay')));
  await client.retry('main');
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
    t.equal(await outcomeAfter('5s'), 'cancelled');
    t.match(await listAlerts(), [
      { subject: 'main', text: /^In the last hour.*catch and finally/ },
    ]);
    t.same(log, ['charge']);
    t.match((await client.getTask('main')).result?.error, containing("finished step 'charge'"));

    change('charge wait');
    await client.retry('main');
    t.same([await outcomeAfter('1h'), await listAlerts()], ['done', []]);
  }
});

t.test('an alert says so if the cancel itself is the first to meet the renamed step', async (t) => {
  const { client, change, listAlerts, outcomeAfter } = await startOrder(t, 'charge wait');
  change('pay wait');
  await client.cancel('main');

  t.equal(await outcomeAfter('59m'), 'cancelled');
  t.match(await listAlerts(), [{ text: containing("--text 'could not react to that'") }]);
  const found = client.listTasks({ queue: 'main', text: 'could not react to that' });
  t.same(await Array.fromAsync(found, ({ id }) => id), ['main']);
});

t.test('a deadline fails the task', async (t) => {
  const deadline = new Date(2_000_000_600_000);
  const order = await startOrder(t, 'charge wait', { deadline });
  const { client, log, change, listAlerts, outcomeAfter } = order;
  change('pay wait');
  await client.signal('main', 'go');

  t.same([await outcomeAfter('605s'), log], ['failed', ['charge']]);
  t.match((await client.getTask('main')).result?.error, /deadline.*'pay'/);
  t.match(await listAlerts(), [{ text: containing('catch and finally') }]);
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
