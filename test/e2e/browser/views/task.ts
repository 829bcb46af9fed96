/** The page of one task: its data, errors, links and actions, for every kind of task. */
import { readFileSync } from 'node:fs';
import { buffer } from 'node:stream/consumers';
import type { Locator, Page } from 'playwright-core';
import type { Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { waitFor } from '../../../support/wait.ts';
import type { Demo } from '../demo.ts';
import { button, deleteTasks, handler, isAbsent } from '../task-helpers.ts';

/** An integer that a JavaScript number cannot hold exactly. */
const BIG = 9_007_199_254_740_993n;
const own = { queue: 'page-test', labels: { test: 'page' } };

const section = (page: Page, name: string): Locator =>
  page.getByRole('region', { name, exact: true });
const untilState = (page: Page, state: string): Promise<void> =>
  page.locator('.title .state', { hasText: state }).waitFor();
const links = (page: Page): Promise<(string | null)[]> =>
  section(page, 'Details')
    .getByRole('link')
    .evaluateAll((all) => all.map((link) => link.getAttribute('href')));

export default async (t: Test, demo: Demo): Promise<void> => {
  const page = await demo.open('admin', '/tasks/never-submitted');
  await page.getByText('There is no such task.').waitFor();
  const show = async (id: string): Promise<Page> => {
    await page.goto(`${demo.address}/tasks/${id}`);
    await section(page, 'Details').waitFor();
    return page;
  };

  try {
    await t.test('input, result, run now and deletion', (t) => checkData(t, demo, show, page));
    await t.test('errors, cancel and retry', (t) => checkErrors(t, demo, show));
    await t.test('programs, containers, workflows, services', (t) => checkKinds(t, demo, show));
    await t.test('no retry that would be refused', (t) => checkRefusedRetries(t, demo, show));
    await t.test('collected files', (t) => checkFiles(t, demo, show));
    await t.test('signals', (t) => checkSignals(t, demo, show));
    await t.test('steps whose response is lost', (t) => checkLostSteps(t, show, page));
    await t.test('steps and waits', (t) => checkSteps(t, demo, show));
    await t.test('tokens', (t) => checkTokens(t, demo));
  } finally {
    await deleteTasks(demo.client, 'test=page');
  }
};

type Show = (id: string) => Promise<Page>;

async function checkFiles(t: Test, demo: Demo, show: Show): Promise<void> {
  const { client } = demo;
  const argv = ['sh', '-c', 'head -c 200000 /dev/urandom > data'];
  await client.submit({ ...own, id: 'collector', run: { type: 'exec', argv, collect: ['data'] } });
  await client.waitFor('collector');

  const page = await show('collector');
  const begun = page.waitForEvent('download');
  await button(page, 'Download files').click();
  const saved = readFileSync(await (await begun).path());
  t.ok(saved.equals(await buffer(client.readFiles('collector'))), 'the download is the archive');
  await demo.inspect(t, page, 'task-files');
}

async function checkRefusedRetries(t: Test, { client }: Demo, show: Show): Promise<void> {
  const member = { ...own, run: handler('heartbeat') };
  await client.workflows.submit({
    id: 'fine',
    tasks: [
      { ...member, id: 'work' },
      { ...member, id: 'alarm', dependsOn: [{ id: 'work', on: 'failed' }] },
    ],
  });
  // A submit that takes longer than the deadline is rejected.
  await waitFor('a task with a deadline', () =>
    client
      .submit({ ...own, id: 'late', run: handler('nobody'), deadline: Date.now() + 1000 })
      .catch(() => null),
  );
  await Promise.all([client.waitFor('fine'), client.waitFor('late')]);

  for (const [id, reason] of [
    ['fine:alarm', /has succeeded/],
    ['late', /deadline/],
  ] as const) {
    const page = await show(id);
    await page.waitForResponse(/v1\/overview/);
    t.ok(await button(page, 'Edit and run again').isVisible());
    t.ok(await isAbsent(button(page, 'Retry')), id);
    await t.rejects(client.retry(id), reason);
  }
  await client.deleteTask('fine');
}

async function checkSignals(t: Test, { client }: Demo, show: Show): Promise<void> {
  await client.submit({ ...own, id: 'order', run: handler('chargeInvoice', null), delay: '3d' });
  await client.signal('order', 'packed', { box: 7 });

  const steps = section(await show('order'), 'Timeline');
  await steps.waitFor();
  t.match(await steps.innerText(), /packed.*signal.*\{"box":7\}/s);
  t.match(await steps.innerText(), /Signals that were sent but not used: "packed"\./);
}

async function checkLostSteps(t: Test, show: Show, page: Page): Promise<void> {
  const requests = /\/checkpoints\b/;
  await page.route(requests, (route) => route.abort());
  try {
    await show('order-1042');
    await page.getByText('could not be loaded: the manager does not respond').waitFor();
  } finally {
    await page.unroute(requests);
  }

  // The regular poll comes only after 30 s.
  await button(page, 'Send signal').waitFor({ timeout: 25_000 });
  t.ok(await isAbsent(page.getByText('could not be loaded')));
}

async function checkSteps(t: Test, demo: Demo, show: Show): Promise<void> {
  const id = 'order-1042';
  const asReader = section(await demo.open('read', `/tasks/${id}`), 'Timeline');
  await asReader.getByText(/Waits for signal "packed", at most until \d+ \w+ \d{4}/).waitFor();
  t.equal(await asReader.getByRole('button').count(), 0);

  const page = await show(id);
  const steps = section(page, 'Timeline');
  await button(page, 'Send signal').waitFor();
  t.match(
    await steps.innerText(),
    /charge card\s+try 1 failed.*503.*charge card\s+try 2 succeeded/s,
  );
  t.notMatch(await steps.innerText(), /succeeded in 0 ms/);

  await untilState(page, 'suspended');
  t.match(await steps.innerText(), /attempt 1 of 3.*Attempt 1\s+suspended, .* in \d runs/s);
  t.equal(await steps.getByText(/^Attempt \d/).count(), 1, 'the runs of an attempt share a row');

  await steps.getByText('a long wait, not to scale').waitFor();
  const bar = steps.getByRole('listitem').filter({ hasText: 'reserve stock' }).locator('.track i');
  t.ok(((await bar.boundingBox())?.width ?? 0) > 20, 'a step stays visible beside a long wait');
  t.equal(
    (await steps.boundingBox())?.width,
    (await page.locator('.task-page').boundingBox())?.width,
  );
  t.match(
    await steps.getByRole('link', { name: 'print labels' }).getAttribute('href'),
    /^.workflows/,
  );
  await demo.inspect(t, page, 'task-steps');

  await button(page, 'Send signal').click();
  await page.getByLabel('Value (JSON)').fill('{box');
  await button(page, 'Send').click();
  await page.getByRole('dialog').getByRole('alert').waitFor();
  await demo.inspect(t, page, 'task-signal');

  await page.getByLabel('Value (JSON)').fill('{"box": 7}');
  await button(page, 'Send').click();

  await button(page, 'End sleep').click();
  await button(page, 'End sleep: are you sure?').click();
  await untilState(page, 'succeeded');
  await steps.getByText('ask for a review').waitFor();
  t.same((await demo.client.getTask(id)).result?.value, { order: '1042', parcel: { box: 7 } });
}

async function checkData(t: Test, demo: Demo, show: Show, page: Page): Promise<void> {
  const { client } = demo;
  const input = {
    cents: 0,
    invoice: '<b>7</b>',
    rows: Array.from({ length: 20_000 }, (_, n) => n),
  };
  const task = { ...own, id: 'invoice', run: handler('chargeInvoice', input), delay: '3d' };
  // The SDK takes no bigint.
  const body = JSON.stringify(task).replace('"cents":0', `"cents":${BIG}`);
  const login = await page.evaluate(`localStorage.getItem('quorate-login')`);
  const headers = { 'content-type': 'application/json', authorization: `Login ${login}` };
  const request = JSON.stringify({ method: 'POST', headers, body });
  t.ok(await page.evaluate(`fetch('/v1/tasks', ${request}).then(({ ok }) => ok)`), 'submitted');

  await show('invoice');
  await section(page, 'Scheduling').getByText('Due in 3 d').waitFor();
  await waitFor('a title', async () =>
    (await page.title()).startsWith(`chargeInvoice cents: ${BIG}, invoice: `),
  );

  const text = section(page, 'Input').locator('pre');
  const lines = async (): Promise<number> => (await text.innerText()).split('\n').length;
  t.match(await text.innerText(), containing(`{\n  "cents": ${BIG},\n  "invoice": "<b>7</b>"`));
  t.equal(await lines(), 16, 'a large input is folded');
  await demo.inspect(t, page, 'task-delayed');

  await button(page, 'Show more').click();
  t.equal(await lines(), 2000, 'and stays bounded');

  await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
  await button(page, 'Copy input').click();
  await section(page, 'Input').getByText('Copied').waitFor();
  const pasted = async (): Promise<string> => page.evaluate('navigator.clipboard.readText()');
  t.match(await pasted(), new RegExp(`${BIG}.*19999\\s+]\\s+}$`, 's'), 'all of it is copied');

  await button(page, 'Run now').click();
  await untilState(page, 'succeeded');
  t.match(await section(page, 'Result').innerText(), containing(`"chargedCents": ${BIG}`));

  await page.evaluate('navigator.clipboard.writeText = undefined');
  await button(page, 'Copy result').click();
  await section(page, 'Result').getByText('Copied').waitFor();
  t.match(await pasted(), containing('chargedCents'), 'also without the clipboard API');
  t.same(await links(page), [
    '/queues/page-test',
    '/tasks?handler=chargeInvoice',
    `/nodes/${(await client.getTask('invoice')).nodeId}`,
    '/tasks?label=test%3Dpage',
  ]);

  await client.deleteTask('invoice');
  await page.getByText('This task has been deleted.').waitFor();
  t.ok(await section(page, 'Result').isVisible(), 'what was seen last stays');
}

async function checkErrors(t: Test, demo: Demo, show: Show): Promise<void> {
  const { client } = demo;
  const retries = { maxAttempts: 2, backoff: { delay: '1h' } };
  await client.submit({ ...own, ...retries, id: 'sync', run: handler('syncCrm') });
  const page = await show('sync');
  await section(page, 'Scheduling').getByText('Next attempt in').waitFor();

  await button(page, 'Run now').click();
  await untilState(page, 'failed');
  t.match(await section(page, 'Error').innerText(), /fetch failed.*Caused by.*ECONNREFUSED/s);
  // From Node.js 24 on, the error of a failed fetch has no frames, so this frame is from its cause.
  const frame = containing('afterConnect');
  t.notMatch(await page.getByRole('main').innerText(), frame, 'stacks are folded');
  t.equal(await section(page, 'Timeline').locator('.error-view').count(), 2);

  await section(page, 'Error').getByText('Stack trace').click();
  t.match(await section(page, 'Error').innerText(), frame);
  await section(page, 'Output').getByText('attempt 2').waitFor();
  await demo.inspect(t, page, 'task');
  t.same((await section(page, 'Output').innerText()).match(/attempt \d/g), ['attempt 2']);

  await button(page, 'Retry').click();
  await section(page, 'Scheduling').getByText('Next attempt in').waitFor();

  await button(page, 'Cancel').click();
  t.equal((await client.getTask('sync')).state, 'pending', 'cancelling needs a confirmation');
  await page.getByRole('button', { name: 'are you sure' }).click();
  await untilState(page, 'cancelled');

  await client.deleteTask('sync');
  await untilState(page, 'deleted');
  t.ok(await isAbsent(button(page, 'Retry')), 'a deleted task has no actions');
}

async function checkKinds(t: Test, demo: Demo, show: Show): Promise<void> {
  const { client } = demo;
  const argv = ['sh', '-c', 'echo out of cheese; exit 3'];
  await client.submitMany([
    { ...own, id: 'program', maxAttempts: 1, run: { type: 'exec', argv, env: { KEY: 'hush' } } },
    { ...own, id: 'container', run: { type: 'container', image: 'alpine:3', command: ['true'] } },
    { ...own, id: 'follower', run: handler('heartbeat'), dependsOn: ['program'] },
  ]);
  await client.waitFor('follower');

  const page = await show('program');
  await section(page, 'Output').getByText('out of cheese').waitFor();
  t.match(
    await section(page, 'Command').innerText(),
    containing("sh -c 'echo out of cheese; exit 3'"),
  );
  t.match(await section(page, 'Details').innerText(), /exit code 3\s+Environment\s+KEY\s+Res/);

  await button(page, 'Retry').click();
  await button(page, 'Retry dependents too').click();
  await waitFor('the dependent', async () => (await client.getTask('follower')).retriedAt > 0);

  await show('container');
  await section(page, 'Scheduling').getByText('No node can run it.').waitFor();
  t.match(await section(page, 'Details').innerText(), /Image\s+alpine:3/);
  await demo.inspect(t, page, 'task-container');

  await client.waitFor('release-1');
  await show('release-1:deploy');
  t.match(
    await page.locator('.title').innerText(),
    /^runScript script: deploy, ms: 2000\s+member deploy of release-1/,
  );
  const memberLinks = await links(page);
  for (const link of ['/workflows/release-1', '/tasks/release-1%3Amigrate'])
    t.ok(memberLinks.includes(link), link);

  await show('release-1');
  t.equal(
    await page.getByRole('link', { name: 'See its tasks' }).getAttribute('href'),
    '/workflows/release-1',
  );

  const showFirst = async (filter: Parameters<typeof client.listTasks>[0]): Promise<Page> =>
    show((await client.listTasks({ ...filter, limit: 1 }))[0]?.id ?? 'none');
  await showFirst({ label: 'schedule=heartbeat' });
  t.ok((await links(page)).includes('/schedules/heartbeat'));
  await showFirst({ serviceId: 'api', state: 'running' });
  t.ok((await links(page)).includes('/services/api'));
  await demo.inspect(t, page, 'task-instance');
}

async function checkTokens(t: Test, demo: Demo): Promise<void> {
  const mail = { ...own, queue: 'mail', delay: '3d' };
  await demo.client.submitMany([
    { ...mail, id: 'in-scope', run: handler('mail') },
    { ...mail, id: 'foreign-handler', run: handler('sendEmail') },
  ]);

  const reader = await demo.open('read', '/tasks/in-scope');
  await section(reader, 'Scheduling').waitFor();
  t.ok(await isAbsent(reader.getByRole('button', { name: /Cancel|Run now/ })));
  await reader.close();

  const scoped = await demo.open('scoped', '/tasks/container');
  await scoped.getByText(/no such task.*your token is limited to mail/).waitFor();

  await scoped.goto(`${demo.address}/tasks/foreign-handler`);
  await scoped.getByText('does not cover handler sendEmail').waitFor();
  t.ok(await isAbsent(button(scoped, 'Run now')));

  await scoped.goto(`${demo.address}/tasks/in-scope`);
  await button(scoped, 'Run now').click();
  await button(scoped, 'Run now').waitFor({ state: 'detached' });
  t.not((await demo.client.getTask('in-scope')).pendingReason, 'scheduled');
}
