/** The form that submits a task, or runs one again. */
import { gzipSync } from 'node:zlib';
import type { Locator, Page } from 'playwright-core';
import { REQUEST_ROWS } from '../../../../src/model/options/task.ts';
import type { TaskView } from '../../../../src/protocol/schemas/tasks.ts';
import type { Test } from '../../../support/exact-tap.ts';
import type { Demo } from '../demo.ts';
import { button, deleteTasks, handler, isAbsent } from '../task-helpers.ts';

/** An integer that a JavaScript number cannot hold exactly. */
const BIG = '9007199254740993';
const QUEUE = 'submit-test';
const labels = { test: 'submit' };
const own = { queue: QUEUE, labels };
const MORE = 'Other options (JSON)';

const field = (page: Page, name: string): Locator =>
  page.getByRole('dialog').getByRole('textbox', { name: new RegExp(`^${name.split(' (')[0]}`) });

async function fill(page: Page, fields: Record<string, string>): Promise<void> {
  for (const [name, value] of Object.entries(fields)) await field(page, name).fill(value);
}

async function openForm(page: Page, address: string): Promise<void> {
  await page.goto(`${address}/tasks?queue=${QUEUE}`);
  await button(page, 'Submit a task').click();
  await page.getByText('More options').click();
  await fill(page, { [MORE]: JSON.stringify({ labels }) });
}

async function openCopy(page: Page, address: string, id: string): Promise<void> {
  await page.goto(`${address}/tasks/${id}`);
  await button(page, 'Edit and run again').click();
}

/** Submits the form, and returns the task whose page then opens. */
async function submit(page: Page, { client }: Demo): Promise<TaskView> {
  const before = page.url();
  await button(page, 'Submit').click();
  await page.waitForURL(({ href }) => href !== before);
  return client.getTask(page.url().split('/').at(-1) as string);
}

/** Submits the form, and returns the error at a field. */
async function findError(page: Page, name: string): Promise<string> {
  await button(page, 'Submit').click();
  const invalid = field(page, name).and(page.locator('[aria-invalid=true]:focus'));
  return page.locator(`[id="${await invalid.getAttribute('aria-describedby')}"]`).innerText();
}

export default async (t: Test, demo: Demo): Promise<void> => {
  const page = await demo.open('admin', '/tasks');
  try {
    await t.test('a handler', (t) => checkHandler(t, demo, page));
    await t.test('programs and containers', (t) => checkCommands(t, demo, page));
    await t.test('running again', (t) => checkCopies(t, demo, page));
    await t.test('tokens', (t) => checkTokens(t, demo));
  } finally {
    await deleteTasks(demo.client, 'test=submit');
    await demo.client.queues.reset(QUEUE);
  }
};

async function checkHandler(t: Test, demo: Demo, page: Page): Promise<void> {
  await openForm(page, demo.address);
  await fill(page, { Handler: 'chargeInvoice', Input: '{"cents": 1e999}' });
  t.match(await findError(page, 'Input'), /too large for JSON/);

  await fill(page, { Input: `{"cents": ${BIG}}`, Priority: '5000' });
  t.match(await findError(page, 'Priority'), /1000/, "the manager's errors are at their fields");

  await fill(page, { Priority: '7', 'Time limit': 'soon' });
  t.match(await findError(page, 'Time limit'), /not a valid duration/);
  await demo.inspect(t, page, 'submit');
  await fill(page, { 'Time limit': '1m' });

  // The response to the first request is lost, as in a failover.
  const loseResponse: Parameters<Page['route']>[1] = async (route) => {
    await route.fetch();
    await route.abort();
  };
  await page.route('**/v1/tasks', loseResponse, { times: 1 });
  await button(page, 'Submit').dblclick();
  await page.getByRole('heading', { level: 1, name: `chargeInvoice cents: ${BIG}` }).waitFor();
  const tasks = await demo.client.listTasks({ queue: QUEUE });
  t.strictSame(
    tasks.map(({ priority, timeout }) => [priority, timeout]),
    [[7, 60_000]],
    'a double click and a repeated request make one task',
  );

  await openCopy(page, demo.address, tasks[0]?.id as string);
  t.equal(await field(page, 'Input').inputValue(), `{\n  "cents": ${BIG}\n}`);

  await fill(page, { Priority: '5000' });
  t.match(
    await findError(page, 'Priority'),
    /1000/,
    'the errors of a copy are at their fields too',
  );
  await fill(page, { Priority: '8' });
  await page.route('**/rerun', loseResponse, { times: 1 });
  t.equal((await submit(page, demo)).priority, 8);
  await page.getByRole('heading', { level: 1, name: `chargeInvoice cents: ${BIG}` }).waitFor();
  t.equal((await demo.client.listTasks({ queue: QUEUE })).length, 2, 'one copy is made');
}

async function checkCommands(t: Test, demo: Demo, page: Page): Promise<void> {
  await openForm(page, demo.address);
  await page.getByLabel('It runs').selectOption('a program');
  await fill(page, { Command: 'echo a | wc', Delay: '3d' });
  t.match(await findError(page, 'Command'), /no shell to interpret \|/);

  await fill(page, { Command: `echo "it's" \\\n 'a  b' '' c\\ d` });
  const argv = ['echo', "it's", 'a  b', '', 'c d'];
  const program = await submit(page, demo);
  t.strictSame((program.run as { argv: string[] }).argv, argv);

  await openCopy(page, demo.address, program.id);
  const copy = await submit(page, demo);
  t.strictSame([copy.run, copy.delay], [program.run, 0], 'a copy has the same words, and no delay');

  const archive = gzipSync(Buffer.alloc(1024)).toString('base64');
  const run = { type: 'exec', argv: ['./old.sh'] } as const;
  const sender = await demo.client.submit({ ...own, run, archive, delay: '3d' });
  await openCopy(page, demo.address, sender.id);
  await fill(page, { Command: './new.sh' });
  t.strictSame(
    (await submit(page, demo)).run,
    { ...((await demo.client.getTask(sender.id)).run as object), argv: ['./new.sh'] },
    'a copy keeps the sent files',
  );

  await openForm(page, demo.address);
  await page.getByLabel('It runs').selectOption('a container');
  const more = JSON.stringify({ labels, run: { user: 'app', pull: 'sometimes' } });
  await fill(page, { Image: 'alpine:3', Command: 'true', [MORE]: more });
  t.match(await findError(page, MORE), /^run\.pull: /);

  await fill(page, { [MORE]: more.replace('sometimes', 'never') });
  const container = await submit(page, demo);
  const { image, command, user, pull } = container.run as Record<string, unknown>;
  t.strictSame([image, command, user, pull], ['alpine:3', ['true'], 'app', 'never']);

  await openCopy(page, demo.address, container.id);
  t.strictSame((await submit(page, demo)).run, container.run);
}

async function checkCopies(t: Test, demo: Demo, page: Page): Promise<void> {
  const { client, address } = demo;
  const optionsOf = (task: TaskView) =>
    Object.keys(REQUEST_ROWS).map((name) => [name, task[name as keyof TaskView]]);
  await client.submit({
    ...own,
    id: 'first',
    run: handler('nobody', { n: 1 }),
    group: 'acme',
    backoff: { delay: '3s', jitter: 0.5 },
    constraints: [{ label: 'zone', operator: 'exists' }],
    headers: { tenant: 'acme' },
    unique: { key: 'k', onConflict: 'ignore' },
  });

  // The copy keeps the options of the task, although its queue has other defaults by now.
  await client.queues.upsert(QUEUE, { defaults: { maxAttempts: 9, stopTimeout: '1m' } });
  await openCopy(page, address, 'first');
  await fill(page, { Input: '{"n": 2}' });
  t.match(await findError(page, 'Unique key'), /task first has the unique key/);
  await demo.inspect(t, page, 'submit-again');

  await client.cancel('first');
  const copy = await submit(page, demo);
  t.strictSame(copy.run, handler('nobody', { n: 2 }));
  const first = await client.getTask('first');
  const unique = first.unique && { ...first.unique, onConflict: 'reject' as const };
  t.strictSame(optionsOf(copy), optionsOf({ ...first, unique }));

  await openForm(page, address);
  await fill(page, { Handler: 'nobody', 'Unique key': 'k' });
  t.match(await findError(page, 'Unique key'), new RegExp(copy.id));

  await fill(page, {
    [MORE]: JSON.stringify({ labels, unique: { onConflict: 'ignore' } }),
    Queue: QUEUE,
  });
  await button(page, 'Submit').click();
  await page
    .getByText(`Nothing new was submitted, because ${copy.id} has this id or unique`)
    .waitFor();

  for (const input of [Uint8Array.of(0, 255, 7), 'large '.repeat(50_000)]) {
    const { id } = await client.submit('nobody', input, own);
    await openCopy(page, address, id);
    t.match(await field(page, 'Input').getAttribute('placeholder'), /is kept/);
    t.strictSame((await submit(page, demo)).run, (await client.getTask(id)).run);
  }

  await openCopy(page, address, 'release-1:deploy');
  await page.getByText('The new task runs on its own').waitFor();
  await page.getByText('More options').click();
  await fill(page, { [MORE]: JSON.stringify({ labels }) });
  const { workflowId, dependsOn } = await submit(page, demo);
  t.strictSame(
    [workflowId, dependsOn],
    [undefined, undefined],
    'the copy of a member is no member',
  );
}

async function checkTokens(t: Test, demo: Demo): Promise<void> {
  const { client, address } = demo;
  const run = { type: 'exec', argv: ['true'], env: { KEY: 'hush' } } as const;
  await client.submit({ labels, id: 'secretive', queue: 'mail', run, delay: '3d' });

  const reader = await demo.open('read', '/tasks');
  await reader.getByRole('table').waitFor();
  t.ok(await isAbsent(button(reader, 'Submit a task')));
  await reader.close();

  const submitter = await demo.open('submit', '/tasks/secretive');
  await submitter.getByText('Your token cannot change programs').waitFor();
  t.ok(await isAbsent(button(submitter, 'Edit and run again')));
  await openForm(submitter, address);
  t.ok(await isAbsent(submitter.getByLabel('It runs')), 'the role submit runs only handlers');
  await submitter.close();

  const scoped = await demo.open('scoped', '/tasks');
  await openForm(scoped, address);
  await fill(scoped, { Handler: 'sendEmail' });
  t.equal(await findError(scoped, 'Handler'), 'your token is limited to mail');

  await fill(scoped, { Handler: 'mail' });
  t.equal(await findError(scoped, 'Queue'), 'your token is limited to mail');

  await fill(scoped, { Queue: '' });
  t.equal((await submit(scoped, demo)).queue, 'mail');

  await openCopy(scoped, address, 'secretive');
  await button(scoped, 'Submit').click();
  await scoped.getByText('only its submitter and admins may read').waitFor();
}
