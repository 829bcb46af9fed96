/** The filters `text`, `ignoreCase` and `hasGroup`, with known answers. */
import { NOTHING } from '../../../../../support/cluster/replicas.ts';
import t from '../../../../../support/exact-tap.ts';
import { openStory } from '../../../../../support/manager/task-story.ts';

const TEXT = 'Müller & Söhne "GmbH" in C:\\data, ΟΔΟΣΤΡΩΜΑ';

async function open() {
  const story = await openStory();
  const submit = (id: string, input: unknown, options = {}) =>
    story.call('submitTask', {
      body: { id, run: { type: 'handler', name: 'nobody', input }, delay: '1h', ...options },
    });
  const cancel = (id: string) => story.call('cancelTask', { params: { id }, body: {} });
  const list = async (query: object) =>
    (await story.call('listTasks', { query })).tasks.map(({ id }) => id).sort();
  return { ...story, submit, cancel, list };
}

t.test('a text is found in any case, wherever its task is stored', async (t) => {
  const { submit, cancel, list } = await open();
  await submit('large', { text: TEXT, padding: 'x'.repeat(100_000) });
  await submit('small', { text: TEXT });
  await submit('with-label', null, { labels: { customer: TEXT } });
  await submit('other', 'Miller');
  const ids = ['large', 'small', 'with-label'];

  for (const state of ['pending', 'cancelled']) {
    for (const text of ['Söhne "GmbH"', 'C:\\data'])
      t.same(await list({ state, text }), ids, `${state}: ${text}`);

    // A capital sigma has another small form at the end of a word than in its middle.
    for (const text of ['müller', 'SÖHNE "gmbh"', 'ΟΔΟΣ']) {
      t.same(await list({ state, text, ignoreCase: true }), ids, `${state}: ${text}`);
      if (!TEXT.includes(text)) t.same(await list({ state, text }), [], 'case counts by default');
    }
    for (const id of ids) await cancel(id);
  }
});

t.test('a string in a result is found, although the store escapes it twice', async (t) => {
  const { call, report, list } = await open();
  await call('submitTask', { body: { id: 'done', run: { type: 'handler', name: 'work' } } });
  await report('done', 'succeeded', { result: { ...NOTHING, payload: JSON.stringify(TEXT) } });

  t.same(await list({ text: 'C:\\data' }), ['done']);
});

t.test('hasGroup selects the tasks with a group, or those without', async (t) => {
  const { submit, cancel, list } = await open();
  await submit('grouped', null, { group: 'acme' });
  await submit('plain', null);

  for (const state of ['pending', 'cancelled']) {
    t.same(await list({ state, hasGroup: true }), ['grouped'], state);
    t.same(await list({ state, hasGroup: false }), ['plain'], state);
    for (const id of ['grouped', 'plain']) await cancel(id);
  }
});

t.test('the list of workflows can ignore case too', async (t) => {
  const { call } = await open();
  const tasks = [{ id: 'a', run: { type: 'handler', name: 'nobody' } }];
  await call('submitWorkflow', { body: { id: 'Nightly', tasks } });

  const count = async (query: object) => (await call('listWorkflows', { query })).workflows.length;
  t.equal(await count({ text: 'nightly' }), 0);
  t.equal(await count({ text: 'nightly', ignoreCase: true }), 1);
});
