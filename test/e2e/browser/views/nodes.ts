import type { Page } from 'playwright-core';
import { BROKEN_NODE, DEMO_WORKERS } from '../../../../src/cli/lib/demo/machines.ts';
import type { Test } from '../../../support/exact-tap.ts';
import { waitFor } from '../../../support/wait.ts';
import type { Demo } from '../demo.ts';

const NODES = [...DEMO_WORKERS.keys()].sort();
const GPU_NODE = NODES.find((id) => id.includes('gpu')) as string;

async function expectRows(page: Page, expected: readonly string[]): Promise<void> {
  let seen = '';
  const look = async () => {
    seen = (await page.getByRole('rowheader').allInnerTexts()).join();
    return seen === expected.join();
  };
  await waitFor(`the rows ${expected.join()}`, look, () => seen, 30_000);
}

/** The list of nodes and the page of one node: sorting, searching, draining and permissions. */
export default async (t: Test, demo: Demo): Promise<void> => {
  const { client } = demo;
  const page = await demo.open('admin', '/');
  const tile = page.locator('.node-tiles a').first();
  t.match(await tile.innerText(), new RegExp(`^${BROKEN_NODE}\\s+degraded`), 'the first tile');
  t.equal(await tile.getAttribute('href'), `/nodes/${BROKEN_NODE}`);

  // One click leads from the alert to the broken node.
  const alert = page.getByRole('listitem').filter({ hasText: `${BROKEN_NODE} is degraded` });
  await alert.getByRole('link').click();
  await page.getByText('fails tasks that other nodes complete').waitFor();
  await page.getByText(/Last error: .*ENOSPC/).waitFor();
  await page.getByRole('region', { name: 'Recent failures' }).getByText('ENOSPC').first().waitFor();
  await page.getByRole('link', { name: 'All tasks of this node' }).waitFor();
  await demo.inspect(t, page, 'node-broken');

  await page.getByRole('link', { name: 'Nodes', exact: true }).click();
  await expectRows(page, [BROKEN_NODE, ...NODES.filter((id) => id !== BROKEN_NODE)]);
  await demo.inspect(t, page, 'nodes');

  const byName = page.getByRole('columnheader', { name: 'Node' });
  await byName.getByRole('link').press('Enter');
  await expectRows(page, NODES);
  await page.keyboard.press('Enter');
  await expectRows(page, NODES.toReversed());
  t.equal(await byName.getAttribute('aria-sort'), 'descending');

  await page.getByRole('searchbox').fill('1b gpu');
  await page.keyboard.press('Enter');
  await expectRows(page, [GPU_NODE]);

  await page.getByRole('link', { name: GPU_NODE }).click();
  await page.getByText(/gpu: demo\d+-0, demo\d+-1/).waitFor();

  const ms = 600_000;
  const { id } = await client.submit(
    'resizeImage',
    { path: 'poster.tif', widths: [1], ms },
    { queue: 'images', devices: { gpu: 1 } },
  );
  await page
    .getByRole('region', { name: 'Running tasks' })
    .getByRole('link', { name: 'resizeImage path: poster.tif' })
    .waitFor();
  await page.getByRole('region', { name: 'Resources' }).getByText('1 of 2').waitFor();
  await demo.inspect(t, page, 'node');

  await page.getByRole('combobox').selectOption('1h');
  await page.getByRole('button', { name: 'Drain' }).press('Enter');
  await page.getByText(/will be stopped in (59|60) min/).waitFor();
  t.equal((await client.nodes.get(GPU_NODE)).state, 'draining');

  await page.keyboard.press('Enter');
  await page.getByText('It gets no new tasks').waitFor({ state: 'detached' });
  t.match(await client.nodes.get(GPU_NODE), { state: 'ready', drainDeadline: 0 });
  await client.cancel(id);

  // The workers of the demo do not crash, so a quarantine is added to the manager's response.
  const quarantine = { taskId: id, running: true, until: Date.now() + ms, idleSlots: 3 };
  const json = { ...(await client.nodes.get(GPU_NODE)), quarantine };
  await page.route(`**/v1/nodes/${GPU_NODE}*`, (route) => route.fulfill({ json }));
  const notice = page.locator('.node-notice', { hasText: 'A quarantine keeps 3 slots idle' });
  t.equal(await notice.getByRole('link').getAttribute('href'), `/tasks/${id}`);

  const instance = await waitFor('an instance', async () =>
    (await client.services.get('api')).instances.findLast(({ state }) => state === 'healthy'),
  );
  const reader = await demo.open('read', `/nodes/${instance.nodeId}`);
  const instances = reader.getByRole('region', { name: 'Service instances' });
  await instances.getByRole('link', { name: 'api', exact: true }).first().waitFor();
  t.equal(await reader.getByRole('main').getByRole('button').count(), 0, 'a reader has no button');

  await reader.goto(`${demo.address}/nodes/gone`);
  await reader.getByText('There is no such node').waitFor();
  await reader.goto(`${demo.address}/nodes?text=nothing`);
  await reader.getByText('No node matches').waitFor();

  const scoped = await demo.open('scoped', `/nodes/${BROKEN_NODE}`);
  await scoped.getByText('Your token is limited to the queue mail').waitFor();
};
