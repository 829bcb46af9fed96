import { mkdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import type { AxeResults } from 'axe-core';
import type { Browser, Page } from 'playwright-core';
import { runDemo } from '../../../src/cli/lib/demo/demo.ts';
import { DEMO_MANAGER_ARGS, DEMO_WORKERS } from '../../../src/cli/lib/demo/machines.ts';
import { QuorateClient } from '../../../src/client/index.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import type { LocalCluster } from '../../support/local-cluster.ts';
import { packageRoot } from '../../support/package-root.ts';
import { WAIT_MS } from '../../support/wait.ts';
import { openPage } from './browser.ts';
import { waitUntilFilled } from './filled.ts';

/** `scoped` has the role operate, and is limited to the queue `mail`. */
export type User = 'admin' | 'read' | 'submit' | 'scoped';

/** The cluster of `quorate dev --demo`, with TLS and tokens, and a browser. */
export interface Demo {
  /** Has the admin token. */
  readonly client: QuorateClient;
  /** The base URL of a manager. */
  readonly address: string;
  /**
   * Opens a path such as `/queues/mail`, logged in. The page is closed after the view's test, which
   * fails if there was a script error or a violation of the content security policy.
   */
  open(as: User, path: string, timezoneId?: string): Promise<Page>;
  /**
   * Checks the page as it is now with axe-core, in light and dark, and that it fits 320 px. Writes
   * NAME.png, NAME-dark.png and NAME-320.png to .out/screenshots.
   */
  inspect(t: Test, page: Page, name: string): Promise<void>;
}

export const SCREENSHOTS = join(packageRoot(), '.out/screenshots');
const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
const NARROW = { width: 320, height: 700 };

/** Starts the demo and waits until it is filled. The result makes the `Demo` for one subtest. */
export async function startDemo(t: Test, browser: Browser): Promise<(t: Test) => Demo> {
  const { local } = await TestCluster.start(t, {
    managers: Number(process.env['MANAGERS'] ?? 1),
    workers: [],
    // A busy machine must not lose nodes.
    managerArgs: [...DEMO_MANAGER_ARGS, '--lease', '1m'],
    workerArgs: ['--drain-timeout', '0s'],
  });
  const { client, token: adminToken } = await createAlice(t, local);
  await Promise.all([...DEMO_WORKERS].map(([node, args]) => local.startWorker(node, args).ready));

  const stop = new AbortController();
  void runDemo(client, stop.signal, ({ message }) => t.comment(`the demo tries again: ${message}`));
  t.teardown(() => stop.abort());
  await waitUntilFilled(client);

  const address = local.addresses[0] as string;
  const tokens: Record<User, string> = {
    admin: adminToken,
    read: (await client.tokens.create({ name: 'reader', role: 'read' })).token,
    submit: (await client.tokens.create({ name: 'submitter', role: 'submit' })).token,
    scoped: (await client.tokens.create({ name: 'mail-team', role: 'operate', queues: ['mail'] }))
      .token,
  };

  return (t) => ({
    client,
    address,
    inspect,
    open: (as, path, timezoneId) =>
      openLoggedIn(t, browser, { address, as, token: tokens[as] }, path, timezoneId),
  });
}

interface Login {
  /** The base URL of a manager. */
  readonly address: string;
  /** Names the user in error messages and in the names of files. */
  readonly as: string;
  readonly token: string;
}

/** Does what `Demo.open` describes, for any cluster with TLS and tokens. */
export async function openLoggedIn(
  t: Test,
  browser: Browser,
  { address, as, token }: Login,
  path: string,
  timezoneId = 'UTC',
): Promise<Page> {
  const { page, wrong } = await openPage(browser, 'about:blank', {
    ignoreHTTPSErrors: true,
    timezoneId,
  });
  t.teardown(async () => {
    // Shows where a failed test stood.
    if (!t.passing() && !page.isClosed())
      await page.screenshot({ path: join(SCREENSHOTS, `failed-${t.name}-${as}.png`) });
    await page.context().close();
    if (wrong.length > 0) throw new Error(`${path} as ${as}: ${wrong.join('\n')}`);
  });

  const login = await page.request.post(`${address}/v1/login`, {
    headers: { authorization: `Bearer ${token}` },
  });
  if (!login.ok()) throw new Error(`the login as ${as} failed: ${await login.text()}`);
  const { credential } = (await login.json()) as { credential: string };
  await page
    .context()
    .addInitScript(`if (origin !== 'null') localStorage.setItem('quorate-login', '${credential}')`);

  await page.goto(new URL(path, address).href);
  return page;
}

/** Creates the admin `alice`, because pages show who has acted, and the first token is `first`. */
export async function createAlice(
  t: Test,
  local: LocalCluster,
): Promise<{ readonly client: QuorateClient; readonly token: string }> {
  const { token } = await local.client.tokens.create({ name: 'alice', role: 'admin' });
  const client = new QuorateClient({ managers: local.addresses, token, requestTimeout: WAIT_MS });
  t.teardown(() => client.close());
  return { client, token };
}

export async function inspect(t: Test, page: Page, name: string): Promise<void> {
  mkdirSync(SCREENSHOTS, { recursive: true });
  const screenshot = (suffix: string) =>
    page.screenshot({ path: join(SCREENSHOTS, `${name}${suffix}.png`), fullPage: true });
  await screenshot('');
  t.same(await findViolations(page, {}), [], `${name}: axe-core finds nothing`);

  await page.emulateMedia({ colorScheme: 'dark' });
  await screenshot('-dark');
  // Only the colours differ.
  const colors = { runOnly: ['color-contrast', 'link-in-text-block'] };
  t.same(await findViolations(page, colors), [], `${name}: nor in the dark`);
  await page.emulateMedia({ colorScheme: 'light' });

  const wide = page.viewportSize();
  await page.setViewportSize(NARROW);
  await screenshot('-320');
  const width = Number(await page.evaluate('document.documentElement.scrollWidth'));
  t.ok(width <= NARROW.width, `${name} fits a screen of ${NARROW.width} px: it takes ${width}`);
  if (wide !== null) await page.setViewportSize(wide);
}

async function findViolations(page: Page, options: object): Promise<string[]> {
  if (await page.evaluate('typeof axe === "undefined"')) await page.evaluate(`${AXE};0`);
  const run = JSON.stringify({ ...options, resultTypes: ['violations'] });
  const violations = await page.evaluate<AxeResults['violations']>(
    `axe.run(${run}).then(({ violations }) => violations)`,
  );
  return violations.flatMap(({ id, nodes }) =>
    nodes.slice(0, 3).map(({ html, failureSummary }) => `${id}: ${html} ${failureSummary}`),
  );
}
