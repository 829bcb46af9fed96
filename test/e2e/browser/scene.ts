/** A small cluster in this process, and pages that look at it. */
import { join } from 'node:path';
import type { Browser, Locator, Page } from 'playwright-core';
import { QuorateClient } from '../../../src/client/quorate-client.ts';
import { readConsoleKey } from '../../../src/manager/keys/console-key.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { Worker } from '../../../src/worker/worker.ts';
import type { Test } from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { openPage } from './browser.ts';

type Handlers = NonNullable<ConstructorParameters<typeof Worker>[0]['handlers']>;

/** Opens a page that must have no script error when the test ends. */
export async function visit(t: Test, browser: Browser, address: string): Promise<Page> {
  const { page, wrong } = await openPage(browser, address, { timezoneId: 'Asia/Tokyo' });
  page.setDefaultTimeout(40_000);
  t.teardown(async () => {
    await page.context().close();
    if (wrong.length > 0) throw new Error(wrong.join('\n'));
  });
  return page;
}

export async function startScene(
  t: Test,
  browser: Browser,
  {
    count = 1,
    tokens = false,
    handlers,
  }: { count?: number; tokens?: boolean; handlers?: Handlers } = {},
) {
  const cluster = await InProcessCluster.open(t, count, { tokens });
  const managers = Array.from({ length: count }, (_, index) => cluster.addressOf(index + 1));
  const key = tokens ? readConsoleKey(cluster.directoryOf(await cluster.leads())) : null;
  const access = { managers, ...(key && { token: key.token }) };
  const client = cluster.closing(new QuorateClient(access));

  if (handlers !== undefined) {
    const dataDir = join(cluster.root, 'worker');
    await cluster
      .closing(new Worker({ ...access, dataDir, logger: silentLogger, handlers }))
      .start();
  }

  const open = (path: string, id = 1) => visit(t, browser, cluster.addressOf(id) + path);
  return { cluster, client, open };
}

export async function logIn(page: Page, token: string): Promise<void> {
  await page.getByLabel('Token').fill(token);
  await page.keyboard.press('Enter');
}

export const region = (page: Page, name: string): Locator =>
  page.getByRole('region', { name, exact: true });

/** Lets the next request to `url` arrive, and loses its response after `meanwhile`. */
export const loseResponse = (
  page: Page,
  url: RegExp,
  meanwhile = async (): Promise<unknown> => null,
) =>
  page.route(
    url,
    async (route) => {
      await route.fetch();
      await meanwhile();
      await route.abort();
    },
    { times: 1 },
  );

/** Selects the rows of the list, and opens the dialog of an action. */
export async function beginBulk(page: Page, action: string): Promise<void> {
  await page.getByRole('checkbox').first().check();
  await page.getByRole('button', { name: `${action}…` }).click();
}
