import type { Page } from 'playwright-core';
import type { Test } from '../../../support/exact-tap.ts';
import { waitFor } from '../../../support/wait.ts';
import type { Demo } from '../demo.ts';

const region = (page: Page, name: string) => page.getByRole('region', { name, exact: true });
const stageOf = (page: Page, name: RegExp) => region(page, 'Graph').getByRole('link', { name });
const countActions = (page: Page) => page.getByRole('button', { name: /^(Retry|Cancel)/ }).count();

/** The script `migrate` fails. The zone keeps it from the broken node. */
const task = (id: string, script: string, ...dependsOn: string[]) => ({
  id,
  run: { type: 'handler', name: 'runScript', input: { script, ms: 0 } } as const,
  queue: 'default',
  constraints: [{ label: 'zone', operator: 'in' as const, values: ['eu-west-1b'] }],
  dependsOn,
});

/** The list of workflows, and the page of one workflow with its graph. */
export default async (t: Test, demo: Demo): Promise<void> => {
  await checkListAndDiamond(t, demo);
  await checkArray(t, demo);
  await checkFanOut(t, demo);
  await checkScopedToken(t, demo);
};

async function checkListAndDiamond(t: Test, demo: Demo): Promise<void> {
  const page = await demo.open('read', '/workflows');
  await page.getByRole('link', { name: 'import-1', exact: true }).waitFor();
  await demo.inspect(t, page, 'workflows');

  await page.getByLabel('State').selectOption('failed');
  await page.getByRole('link', { name: 'import-1', exact: true }).waitFor({ state: 'detached' });
  await page.getByRole('link', { name: 'release-1', exact: true }).click();

  await stageOf(page, /^deploy: not run, after test and migrate/).waitFor();
  t.match(await region(page, 'Cause').innerText(), /^migrate failed.*contains null values/s);
  t.match(await region(page, 'Timeline').innerText(), /build\s+succeeded in [\d.]+ s, waited/);
  t.equal(await countActions(page), 0, 'a reader cannot retry');
  await demo.inspect(t, page, 'workflow');

  await stageOf(page, /^build/).focus();
  await page.keyboard.press('Tab');
  await page.keyboard.press('Tab');
  await page.keyboard.press('Enter');
  await page.waitForURL(/\/tasks\/release-1%3Amigrate$/);
}

async function checkArray(t: Test, demo: Demo): Promise<void> {
  const page = await demo.open('admin', '/workflows/import-2');
  await stageOf(page, /^rows: \w+, array of 500, \d+ failed/).click();
  const tasks = region(page, 'Tasks of rows');
  await tasks.getByRole('link', { name: 'import-2:rows:2', exact: true }).waitFor();
  t.match(await tasks.getByRole('button', { pressed: true }).innerText(), /failed/);
  t.match(await region(page, 'Cause').innerText(), /^rows:\d+ failed/);
  await demo.inspect(t, page, 'workflow-array');

  await page.goto(new URL('/workflows/import-1:rows', demo.address).href);
  await page.getByRole('button', { name: 'Next tasks' }).click();
  await page.getByRole('link', { name: 'import-1:rows:26', exact: true }).waitFor();
}

async function checkFanOut(t: Test, demo: Demo): Promise<void> {
  const { client } = demo;
  const id = 'browser-fan-out';
  const parts = Array.from({ length: 12 }, (_, index) => `part-${index}`);
  await client.workflows.submit({
    id,
    tasks: [
      task('split', 'split'),
      ...parts.map((part) => task(part, part === 'part-9' ? 'migrate' : 'part', 'split')),
      task('join', 'join', ...parts),
      { ...task('alarm', 'alarm'), dependsOn: [{ id: 'join', on: 'failed' }], delay: '1h' },
    ],
  });

  const page = await demo.open('admin', `/workflows/${id}`);
  await stageOf(page, /^part-0 … part-11: failed, 12 tasks, 1 failed, 11 succeeded/).click();
  const tasks = region(page, 'Tasks of part-0 … part-11');
  await tasks.getByRole('table').waitFor();
  t.same(await tasks.getByRole('rowheader').allInnerTexts(), [`${id}:part-9 runScript`]);
  await region(page, 'What it waits for').getByRole('link', { name: 'alarm' }).waitFor();
  await demo.inspect(t, page, 'workflow-fan-out');

  await page.getByRole('button', { name: 'Cancel' }).click();
  await page.getByRole('button', { name: 'Cancel: are you sure?' }).click();
  await stageOf(page, /^alarm: cancelled/).waitFor();

  await page.getByRole('button', { name: 'Retry' }).click();
  const attempts = async () => (await client.getTask(`${id}:part-9`)).attempts.length;
  await waitFor('a second attempt', async () => (await attempts()) === 2);
  await stageOf(page, /^alarm: (blocked|delayed)/).waitFor();

  await client.cancel(id);
  await client.workflows.get(id, { wait: '1m' });
  await client.deleteTask(id);
  await page.getByRole('alert').getByText(`there is no workflow or array ${id}`).waitFor();
}

async function checkScopedToken(t: Test, demo: Demo): Promise<void> {
  const page = await demo.open('scoped', '/workflows');
  await page.getByText('No workflows or arrays in your queues').waitFor();
  const submit = (id: string, name: string) =>
    demo.client.workflows.submit({
      id,
      tasks: [{ id: 'a', run: { type: 'handler', name }, queue: 'mail', delay: '1h' }],
    });

  // The handler must be in the token's scope, too.
  for (const [name, buttons] of [
    ['mail', 1],
    ['runScript', 0],
  ] as const) {
    const { id } = await submit(`browser-${name}`, name);
    await page.goto(new URL(`/workflows/${id}`, demo.address).href);
    await stageOf(page, /^a: delayed/).waitFor();
    t.equal(await countActions(page), buttons, `a workflow of the handler ${name}`);
    await demo.client.cancel(id);
    await demo.client.workflows.get(id, { wait: '1m' });
    await demo.client.deleteTask(id);
  }

  await page.goto(new URL('/workflows/release-1', demo.address).href);
  await page.getByRole('alert').getByText('there is no workflow').waitFor();
}
