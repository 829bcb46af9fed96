import { existsSync } from 'node:fs';
import { type Browser, type BrowserContextOptions, chromium, type Page } from 'playwright-core';
import type { Test } from '../../support/exact-tap.ts';

const BROWSER_PATHS = [
  process.env['CHROMIUM'] ?? '',
  '/usr/bin/chromium',
  '/usr/bin/chromium-browser',
  '/usr/bin/google-chrome',
];

/** Returns null, and reports it in the test, if this machine has no browser. */
export async function openBrowser(t: Test): Promise<Browser | null> {
  const executablePath = BROWSER_PATHS.find((path) => path !== '' && existsSync(path));
  if (executablePath === undefined) {
    t.pass('in a browser', {
      skip: 'Chromium is not installed: apt-get install chromium, or set CHROMIUM',
    });
    return null;
  }

  const browser = await chromium.launch({
    executablePath,
    args: ['--no-sandbox', '--disable-gpu'],
  });
  t.teardown(() => browser.close());
  return browser;
}

/** Opens a page and collects its script errors and content security policy violations. */
export async function openPage(
  browser: Browser,
  address: string,
  options: BrowserContextOptions = {},
): Promise<{ readonly page: Page; readonly wrong: string[] }> {
  const context = await browser.newContext({
    viewport: { width: 1200, height: 900 },
    locale: 'en-GB',
    timezoneId: 'UTC',
    ...options,
  });
  const page = await context.newPage();

  const wrong: string[] = [];
  page.on('pageerror', (error) => wrong.push(String(error)));
  page.on('console', (message) => {
    // A refused request is not a fault: the page displays it.
    if (message.type() === 'error' && !message.text().startsWith('Failed to load resource'))
      wrong.push(message.text());
  });

  await page.goto(address);
  return { page, wrong };
}
