/** The list of tasks: filters, rows, paging, selection and bulk actions. */
import type { Locator, Page } from 'playwright-core';
import { MAX_SLICE_TASKS } from '../../../../src/manager/api/handlers/bulk/change.ts';
import type { Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { waitFor } from '../../../support/wait.ts';
import type { Demo } from '../demo.ts';
import { button, createGate, deleteTasks, handler, isAbsent } from '../task-helpers.ts';

const QUEUE = 'list-test';
const MANY = 60;
const LIST = `/tasks?queue=${QUEUE}`;

const rows = (page: Page): Locator => page.locator('.task-list tbody tr');
const row = (page: Page, id: string): Locator =>
  rows(page).filter({ has: page.getByTitle(id, { exact: true }) });
const listedIds = (page: Page): Promise<string[]> => rows(page).locator('.task-id').allInnerTexts();

async function expectIds(t: Test, page: Page, ids: string[], what: string): Promise<void> {
  let seen = '';
  const matches = async (): Promise<boolean> => {
    seen = (await listedIds(page)).sort().join();
    return seen === ids.toSorted().join();
  };
  await waitFor(what, matches, () => `the list has ${seen}`);
  t.pass(what);
}

export default async (t: Test, demo: Demo): Promise<void> => {
  const { client } = demo;
  const labels = { test: 'list' };
  const own = { queue: QUEUE, labels };
  const webhook = (respondWith: number) => handler('deliverWebhook', { event: 'x', respondWith });
  await client.submitMany([
    { ...own, id: 'due', run: handler('nobody'), labels: { ...labels, color: 'red' } },
    { ...own, id: 'later', run: handler('heartbeat'), delay: '3d' },
    { ...own, id: 'refused', run: webhook(401) },
    { ...own, id: 'retrying', run: webhook(503), maxAttempts: 5, backoff: { delay: '1h' } },
    { ...own, id: 'done', run: handler('heartbeat'), labels: { ...labels, schedule: 'old' } },
    { labels, id: 'own-mail', queue: 'mail', run: handler('mail'), delay: '3d' },
    { labels, id: 'other-mail', queue: 'mail', run: handler('sendEmail'), delay: '3d' },
  ]);

  try {
    await Promise.all([client.waitFor('refused'), client.waitFor('done')]);
    await waitFor(
      'a backoff',
      async () => (await client.getTask('retrying')).pendingReason === 'backoff',
    );
    const page = await demo.open('admin', LIST);
    await t.test('rows', (t) => checkRows(t, page));
    await t.test('filters', (t) => checkFilters(t, demo, page));
    await t.test('empty pages', (t) => checkEmptyPages(t, demo, page));
    await t.test('tokens', (t) => checkTokens(t, demo));
    await t.test('selected rows', (t) => checkSelection(t, demo, page));
    await t.test('all that match', (t) => checkAllThatMatch(t, demo, page));
  } finally {
    await deleteTasks(client, 'test=list');
  }
};

async function checkRows(t: Test, page: Page): Promise<void> {
  await expectIds(t, page, ['due', 'later', 'refused', 'retrying', 'done'], 'all of the queue');
  t.match(await row(page, 'due').innerText(), containing('No node can run it'));
  t.match(await row(page, 'later').innerText(), containing('Due in 3 d'));
  t.match(
    await row(page, 'retrying').innerText(),
    /Next attempt in \d+ min.*503.*1 of 5\s+[\d.]+ m?s/s,
  );
  t.equal(
    await row(page, 'refused').getByRole('link').first().innerText(),
    'deliverWebhook event: x, respondWith: 401',
    'a row leads with what the task is',
  );
  t.equal(
    await row(page, 'refused').locator('.summary').textContent(),
    'HttpError: Request failed with status 401 Unauthorized',
    'the error without its stack',
  );
  await row(page, 'done').hover();
  await page.getByText('updates paused').waitFor();

  for (const [tab, ...ids] of [
    ['Backlog', 'due'],
    ['Retrying', 'retrying'],
    ['Delayed', 'later'],
    ['Succeeded', 'done'],
    ['Failed', 'refused'],
  ] as const) {
    await page.getByRole('link', { name: `${tab} ${ids.length}`, exact: true }).click();
    await expectIds(t, page, ids, tab);
    for (const id of ids)
      t.equal(await row(page, id).locator('.state').innerText(), tab.toLowerCase());
  }
}

async function checkFilters(t: Test, demo: Demo, page: Page): Promise<void> {
  t.equal(await page.getByRole('textbox').count(), 1, 'all filters but the search are folded');
  await page.getByRole('textbox').fill('no such text');
  await page.keyboard.press('Enter');
  await page.getByText('No tasks match.').waitFor();
  t.ok(await isAbsent(page.locator('.tabs b')), 'no tab has a count that ignores the search');

  await page.getByRole('link', { name: 'Remove the filter Text' }).click();
  await row(page, 'refused').waitFor();
  await page.getByRole('link', { name: 'Remove the filter State failed' }).click();
  await row(page, 'done').waitFor();
  t.equal(new URL(page.url()).search, `?queue=${QUEUE}`, 'and those in effect can be removed');

  await button(page, 'Filters').click();
  const show = async (fields: Record<string, string>): Promise<void> => {
    await page.getByRole('link', { name: 'Clear filters' }).click();
    for (const [name, value] of Object.entries({ Queue: QUEUE, ...fields }))
      await page.getByRole('textbox', { name }).fill(value);
    await page.keyboard.press('Enter');
  };

  await show({ Label: 'color=red' });
  await expectIds(t, page, ['due'], 'by label');
  t.equal(new URL(page.url()).searchParams.get('label'), 'color=red', 'which is in the address');
  await show({ Schedule: 'old', Label: 'test=list' });
  await expectIds(t, page, ['done'], 'by schedule and label');
  await show({ Handler: 'deliverWebhook', Text: 'Unauthorized', Since: '1h' });
  await expectIds(t, page, ['refused'], 'by handler, text and time');
  await show({ Node: (await demo.client.getTask('done')).nodeId ?? '', Handler: 'heartbeat' });
  await expectIds(t, page, ['done'], 'by node');

  await show({ Until: '2020-01-02 03:04' });
  await page.getByText('No tasks match.').waitFor();
  t.equal(new URL(page.url()).searchParams.get('until'), '2020-01-02T03:04:00Z');

  await show({});
  await page.getByRole('combobox', { name: 'State' }).selectOption('backlog: no node can run it');
  await expectIds(t, page, ['due'], 'by pending reason');

  await page.getByRole('textbox', { name: 'Text' }).fill('half typed');
  await page.waitForResponse(/v1\/overview/);
  await page.waitForResponse(/v1\/tasks/);
  t.equal(await page.getByRole('textbox', { name: 'Text' }).inputValue(), 'half typed');

  for (const [query, message] of [
    ['label=red', /Label “red” is not valid. Write it as name=value/],
    ['since=2026-02-31', /Since “2026-02-31” is not valid/],
    ['since=1h&until=2h', /Since is later than Until/],
    ['state=done', /Use one of pending, assigned/],
    ['node=a', /There is no filter “node”/],
  ] as const) {
    await page.goto(`${demo.address}${LIST}&${query}`);
    t.match(await page.getByRole('alert').innerText(), message);
  }

  await page.getByRole('link', { name: 'Remove this filter' }).click();
  await row(page, 'done').waitFor();
}

async function checkEmptyPages(t: Test, demo: Demo, page: Page): Promise<void> {
  // As if the manager ran out of time after each task.
  await page.route(/v1\/tasks\?/, async (route) => {
    const url = new URL(route.request().url());
    url.searchParams.set('limit', '1');
    url.searchParams.delete('text');
    const json = await (await route.fetch({ url: url.href })).json();
    const tasks = json.tasks.filter(({ id }: { id: string }) => id === 'refused');
    await route.fulfill({ json: { ...json, tasks } });
  });

  await page.goto(`${demo.address}${LIST}&text=refused`);
  await expectIds(t, page, ['refused'], 'a match behind empty pages');
  await page.getByText('1 task', { exact: true }).waitFor();
  await page.unrouteAll({ behavior: 'ignoreErrors' });

  const json = { tasks: [], cursor: 'more', lastScannedAt: 1e12, revision: 1 };
  await page.route(/v1\/tasks\?/, (route) => route.fulfill({ json }));
  await page.reload();
  await button(page, 'Stop searching').click();
  await page.getByText(/Searched back to 9 Sept? 2001/).waitFor();
  t.ok(await page.getByRole('link', { name: 'Next page' }).isVisible(), 'it can go on');
  await page.unrouteAll({ behavior: 'ignoreErrors' });
}

async function checkTokens(t: Test, demo: Demo): Promise<void> {
  const reader = await demo.open('read', '/tasks?state=failed');
  await rows(reader).first().waitFor();
  await reader.goto(demo.address + LIST);
  await row(reader, 'later').waitFor();
  t.ok(await isAbsent(reader.locator('.task-list :is(input, button)')), 'a reader has no action');
  await reader.close();

  const scoped = await demo.open('scoped', LIST);
  await scoped.getByText('Your token is limited to mail').waitFor();
  await scoped.goto(`${demo.address}/tasks?label=test=list`);
  await expectIds(t, scoped, ['own-mail', 'other-mail'], 'a limited token sees its queue');
  t.ok(await isAbsent(button(scoped, 'Run now: other-mail')), 'its handler is out of scope');

  await scoped.getByLabel('Select this page').check();
  await button(scoped, 'Cancel…').click();
  await scoped.getByText('1 other task cannot be cancelled').waitFor();
  await button(scoped, 'Cancel 1 task').click();
  await scoped.getByText('1 of 1 cancelled.').waitFor();
  t.equal((await demo.client.getTask('own-mail')).state, 'cancelled');
  await scoped.close();
}

async function checkSelection(t: Test, demo: Demo, page: Page): Promise<void> {
  const { client, address } = demo;
  await page.goto(address + LIST);
  await button(page, 'Run now: later').click();
  t.equal((await client.waitFor('later')).state, 'succeeded', 'run now');

  // A refresh that is on its way when the user selects must not be shown either.
  await page.goto(address + LIST);
  await page.getByText(/^5 tasks/).waitFor();
  const before = { ids: await listedIds(page), box: await row(page, 'due').boundingBox() };
  const gate = createGate();
  await page.route(/v1\/tasks\?/, (route) => gate.opened.then(() => route.continue()));
  await page.mouse.move(0, 0);
  const request = await page.waitForRequest(/v1\/tasks\?/);

  await page.getByLabel('Select due').press('Space');
  await page.getByLabel('Select retrying').press('Space');
  await page.getByLabel('Select retrying').blur();

  await client.submit({
    id: 'new',
    queue: QUEUE,
    labels: { test: 'list' },
    run: handler('nobody'),
  });
  gate.open();
  await (await request.response())?.finished();
  await page.unrouteAll({ behavior: 'ignoreErrors' });

  await page.waitForResponse(/v1\/overview/);
  t.same({ ids: await listedIds(page), box: await row(page, 'due').boundingBox() }, before);
  await page.getByText('updates paused').waitFor();
  await demo.inspect(t, page, 'tasks-selection');

  await button(page, 'Cancel…').press('Enter');
  await page.keyboard.press('Escape');
  t.equal((await client.getTask('due')).state, 'pending', 'nothing happens without confirmation');

  await button(page, 'Cancel…').press('Enter');
  await button(page, 'Cancel 2 tasks').press('Enter');
  await page.getByText('2 of 2 cancelled.').waitFor();
  await page.keyboard.press('Enter');
  await row(page, 'new').waitFor();
  t.match(await row(page, 'due').innerText(), containing('cancelled in the dashboard'));
  t.equal((await client.getTask('new')).state, 'pending', 'only the selected ones');

  await page.getByLabel('Select due').check();
  await page.getByLabel('Select retrying').check();
  await client.deleteTask('retrying');

  await button(page, 'Retry…').click();
  await page.getByText('1 task will be left out').waitFor();
  await button(page, 'Retry 1 task').click();
  await page.getByText('1 of 2 retried, 1 failed.').waitFor();
  t.match(await page.getByRole('dialog').getByRole('listitem').innerText(), /no task retrying/);
  t.equal((await client.getTask('due')).state, 'pending');
  await demo.inspect(t, page, 'tasks-bulk-report');
}

async function checkAllThatMatch(t: Test, demo: Demo, page: Page): Promise<void> {
  const { client } = demo;
  const ids = Array.from({ length: MANY }, (_, at) => `many-${at}`);
  const task = { queue: QUEUE, group: 'g', labels: { test: 'list' }, run: handler('absent') };
  await client.submitMany(ids.map((id) => ({ ...task, id })));
  const list = async (state: 'pending' | 'cancelled'): Promise<string[]> =>
    (await client.listTasks({ handler: 'absent', state })).map(({ id }) => id);

  await page.goto(`${demo.address}${LIST}&handler=absent`);
  await expectIds(t, page, ids.slice(10), 'the first page');
  await page.getByText(/^At least \d+ tasks/).waitFor();

  for (const [query, total] of [
    ['', MANY + 5],
    ['&state=pending', MANY + 2],
    ['&pendingReason=noSuchNode', MANY + 2],
  ] as const) {
    await page.goto(demo.address + LIST + query);
    await page.getByText(new RegExp(`(^|of )${total} tasks`)).waitFor();
  }

  await page.goto(`${demo.address}${LIST}&handler=absent`);
  await page.getByRole('link', { name: 'Next page' }).click();
  await expectIds(t, page, ids.slice(0, 10), 'the second page');

  await page.getByLabel('Select many-7').click();
  await page.getByLabel('Select many-4').click({ modifiers: ['Shift'] });
  await page.getByText('4 selected').waitFor();

  const begin = async (action: string, tasks: number): Promise<void> => {
    await page.getByLabel('Select this page').check();
    await button(page, 'Select all that match').click();
    await button(page, `${action}…`).click();
    await button(page, `${action} ${tasks} tasks`).waitFor();
  };

  // With these tasks, the bulk action needs two requests. The first request finds no leader, and its
  // retry is held back until the user has clicked Stop.
  const more = Array.from({ length: MAX_SLICE_TASKS }, (_, at) => `more-${at}`);
  await client.submitMany(more.map((id) => ({ ...task, id })));
  const total = MANY + more.length;
  const cancels = /v1\/tasks\/cancel/;
  await begin('Cancel', total);
  await demo.inspect(t, page, 'tasks-bulk-confirm');

  const gate = createGate();
  const repeat = createGate();
  const json = { code: 'noLeader', detail: 'there is no leader' };
  await page.route(cancels, (route) => {
    repeat.open();
    return gate.opened.then(() => route.continue());
  });
  await page.route(cancels, (route) => route.fulfill({ status: 503, json }), { times: 1 });

  await button(page, `Cancel ${total} tasks`).click();
  await repeat.opened;
  await button(page, 'Stop').click();
  gate.open();
  await page
    .getByText(`${more.length} of ${total} cancelled. Stopped: ${MANY} tasks not changed.`)
    .waitFor();
  t.same(await list('pending'), ids, 'stopping leaves the rest');
  await button(page, 'Close').click();

  await page.getByRole('link', { name: 'First page' }).click();
  await row(page, 'many-59').waitFor();
  await begin('Retry', more.length);
  await button(page, `Retry ${more.length} tasks`).click();
  await page.getByText(`${more.length} of ${more.length} retried.`).waitFor();
  t.same(await list('pending'), [...ids, ...more], 'a group keeps its order');
  t.equal((await client.getTask('due')).state, 'pending', 'other tasks were left alone');

  await client.updateTask('many-9', { runAt: new Date(Date.now() + 3_600_000) });
  await button(page, 'Close').click();
  await page.getByLabel('Select this page').check();
  await button(page, 'Select all that match').click();
  await button(page, 'Run now…').click();
  await button(page, 'Run 1 task now').click();
  await page.getByText('1 of 1 made due.').waitFor();
  t.equal((await client.getTask('many-9')).pendingReason, 'noSuchNode', 'run now in bulk');

  // The user leaves the page in the middle of a bulk action.
  const second = createGate();
  await page.goto(`${demo.address}/queues`);
  await page.getByRole('heading', { name: 'Queues', level: 1 }).waitFor();
  await page.evaluate(
    `history.pushState(null, '', '${LIST}&handler=absent'); dispatchEvent(new Event('popstate'))`,
  );
  await begin('Cancel', total);
  await page.route(cancels, (route) => second.opened.then(() => route.continue()));
  await button(page, `Cancel ${total} tasks`).click();
  await page.getByText(`0 of ${total} cancelled…`).waitFor();

  const warning = page.waitForEvent('dialog');
  await page.goBack();
  await page.getByRole('heading', { name: 'Queues', level: 1 }).waitFor();
  second.open();

  const message = (await warning).message();
  const { length } = await list('cancelled');
  t.ok(length > 0 && length <= MAX_SLICE_TASKS, 'one slice was cancelled');
  t.match(message, containing(`stopped: ${length} of ${total} tasks cancelled`), 'Back says so');
  await (await warning).dismiss();

  await page.goto(`${demo.address}/tasks?state=failed`);
  await rows(page).first().waitFor();
  await button(page, 'Filters').click();
  await page.getByText(/^\d+ (of [\d,]+ )?tasks/).waitFor();
  t.equal(await page.locator('.tabs b').count(), 9, 'each tab has a count without a queue too');
  await demo.inspect(t, page, 'tasks');
}
