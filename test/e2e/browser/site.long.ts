/** Builds the documentation's site, and uses it in Chromium at the widths of a desktop and a phone. */
import { execFileSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { extname, join } from 'node:path';
import type { Page } from 'playwright-core';
import { ALERT_KINDS } from '../../../src/model/alert-kinds.ts';
import { API_ERRORS } from '../../../src/protocol/errors.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { openBrowser } from './browser.ts';

t.setTimeout(0);

const ROOT = packageRoot();
/** GitHub serves a project's site under the name of the repository. */
const BASE = '/quorate/';
const TYPES: Record<string, string> = {
  '.html': 'text/html',
  '.js': 'text/javascript',
  '.css': 'text/css',
  '.svg': 'image/svg+xml',
};
/** Words, each with a page that must be among its first three results. */
const SEARCHES = {
  retry: 'guides/attempts',
  backup: 'operations/backup',
  cron: 'guides/schedules',
  Traefik: 'guides/networks',
};
/** What people type, and the place that the first result must lead to. */
const FIRST_RESULTS = {
  'disaster recovery': 'operations/restore',
  'add a node': 'operations/maintenance',
  'How do I add nodes?': 'operations/maintenance',
  volumeConflict: 'reference/errors.html#code-volumeConflict',
  timedOut: 'reference/task-errors',
  disksFull: 'operations/alerts',
  CrashLoopBackOff: 'guides/services',
  'liveness probes': 'guides/services.html#health-checks',
  'periodic job': 'guides/schedules',
  allocation: 'concepts',
  FlowProducer: 'guides/workflows',
  'dead-letter queue': 'guides/managing-tasks',
};
/** The pages whose width is checked, by the names of their screenshots. */
const SHOWN_PAGES = {
  first: '',
  concepts: 'docs/concepts.html',
  design: 'docs/design.html',
  reference: 'docs/reference/sdk-reference.html',
};

const build = () =>
  spawnSync('make', ['site'], {
    cwd: ROOT,
    env: { ...process.env, SITE_BASE: BASE },
    encoding: 'utf8',
  });

async function checkFirstResults(t: Test, page: Page): Promise<void> {
  const input = page.locator('#localsearch-input');
  const first = page.locator('.results a.result').first();
  for (const [query, place] of Object.entries(FIRST_RESULTS)) {
    await input.fill('');
    await first.waitFor({ state: 'detached' });
    await input.fill(query);
    const href = await first.getAttribute('href');
    t.ok(href?.includes(place), `${query} finds ${href}`);
  }
}

/** The search box waits 200 ms after each change, so all codes are searched without the browser. */
function checkCodes(t: Test): void {
  const codes = Object.keys({ ...API_ERRORS, ...ALERT_KINDS });
  const output = execFileSync(process.execPath, ['site/find.js', ...codes], {
    cwd: ROOT,
    encoding: 'utf8',
  });

  const lines = output.split('\n');
  // Some alerts have the same code as an error, and then either place is right.
  const listPlaces = (code: string) => [`#code-${code}`, `alerts.html#${code.toLowerCase()}`];
  const missed = codes.filter(
    (code, index) => !listPlaces(code).some((place) => lines[index]?.endsWith(place)),
  );
  t.same(missed, [], 'every error code finds its own row first, and every alert its section');
}

t.test('a link to a missing file fails the build', async (t) => {
  const page = join(ROOT, 'site/broken-link.md');
  t.teardown(() => rmSync(page, { force: true }));
  writeFileSync(page, '# Broken\n\n[A guide](../docs/guides/missing.md)\n');
  t.match(build(), { status: 2, stderr: /broken-link.md links to .*missing.md/ });
});

t.test('the site can be read and searched', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  const built = build();
  t.equal(built.status, 0, built.stderr);

  const server = createServer((request, response) => {
    const path = new URL(request.url ?? '', 'http://site').pathname.replace(/\/$/, '/index.html');
    const file = join(ROOT, '.out/site', path.slice(BASE.length));
    if (!path.startsWith(BASE) || !existsSync(file)) return void response.writeHead(404).end();
    response
      .setHeader('content-type', TYPES[extname(file)] ?? 'text/plain')
      .end(readFileSync(file));
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => server.close());
  const home = `http://127.0.0.1:${(server.address() as AddressInfo).port}${BASE}`;

  const links = [...(await (await fetch(`${home}llms.txt`)).text()).matchAll(/\]\((.+?)\)/g)];
  const statuses = await Promise.all(links.map(async ([, to]) => (await fetch(home + to)).status));
  t.same([...new Set(statuses)], [200], 'the site serves every file that llms.txt names');

  for (const [device, width, colorScheme] of [
    ['desktop', 1440, 'light'],
    ['desktop', 1440, 'dark'],
    ['phone', 390, 'light'],
    ['phone', 390, 'dark'],
  ] as const) {
    const page = await browser.newPage({ viewport: { width, height: 900 }, colorScheme });
    const faults: string[] = [];
    page.on('pageerror', (error) => faults.push(error.message));
    page.on('response', (response) => response.ok() || faults.push(`missing: ${response.url()}`));
    // The site must work without the internet.
    page.on('request', (request) => {
      if (!request.url().startsWith(home)) faults.push(`outside the site: ${request.url()}`);
    });
    const shoot = (name: string) =>
      page.screenshot({
        path: join(ROOT, `.out/screenshots/site-${name}-${device}-${colorScheme}.png`),
      });

    for (const [name, path] of Object.entries(SHOWN_PAGES)) {
      await page.goto(home + path);
      const pageWidth = await page.evaluate('document.documentElement.scrollWidth');
      t.equal(pageWidth, width, `${name} is as wide as the ${device}`);
      await shoot(name);
    }

    // The sidebar has the headings of the documentation's index.
    const sections = await page.locator('.VPSidebarItem.level-0 > .item').allTextContents();
    const index = readFileSync(join(ROOT, 'docs/README.md'), 'utf8');
    t.same(sections, index.match(/(?<=^## ).*/gm)?.slice());

    await page.locator('#local-search button').click();
    for (const [word, guide] of Object.entries(SEARCHES)) {
      await page.locator('#localsearch-input').fill(word);
      // A highlighted beginning of the word shows that the results belong to this search.
      const marked = page.locator('.results a.result mark', { hasText: word.slice(0, 4) });
      await marked.first().waitFor();
      const results = (await page.locator('.results a.result').all()).slice(0, 3);
      const found = await Promise.all(results.map((result) => result.getAttribute('href')));
      t.ok(
        found.some((href) => href?.includes(`/${guide}`)),
        `${word} finds ${found}`,
      );
    }
    await shoot('search');
    t.same(faults, []);
    await page.close();
  }

  const page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
  await page.goto(`${home}docs/guides/queues.html`);
  await page.locator('.VPSidebarItem.is-active').waitFor();
  const shownLinks = await page.locator('.VPSidebar a:visible').count();
  t.ok(shownLinks <= 20, `the sidebar is folded around the current page: ${shownLinks} links`);

  await page.locator('#local-search button').click();
  await checkFirstResults(t, page);
  checkCodes(t);

  await page.goto(`${home}docs/${FIRST_RESULTS.volumeConflict}`);
  t.match(await page.locator('#code-volumeConflict').innerText(), /The volume is in use/);
});
