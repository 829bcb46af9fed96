/**
 * Runs each file of views/ in Chromium against one demo cluster. VIEWS='queues tasks' selects
 * files, and MANAGERS=3 starts more than one manager.
 */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from '../../support/exact-tap.ts';
import { openBrowser } from './browser.ts';
import { type Demo, startDemo } from './demo.ts';

export type { Demo };

/** This limit only catches a hang. All views together can take a quarter of an hour on two cores. */
const TIMEOUT_MS = 1_800_000;
t.setTimeout(TIMEOUT_MS);

const all = readdirSync(join(import.meta.dirname, 'views'))
  .filter((file) => file.endsWith('.ts'))
  .map((file) => file.slice(0, -'.ts'.length));
const selected = process.env['VIEWS']?.match(/\S+/g) ?? all;
const unknown = selected.filter((name) => !all.includes(name));
if (unknown.length > 0) throw new Error(`VIEWS: no ${unknown.join(', ')} among ${all.join(', ')}`);

t.test('the dashboard of the demo', { timeout: TIMEOUT_MS }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;
  const demoFor = await startDemo(t, browser);

  for (const name of selected) {
    const view: { default: (t: Test, demo: Demo) => Promise<void> } = await import(
      `./views/${name}.ts`
    );
    await t.test(name, { timeout: TIMEOUT_MS }, (t) => view.default(t, demoFor(t)));
  }
});
