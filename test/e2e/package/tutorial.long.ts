/**
 * Follows docs/tutorial.md block by block, in an empty home directory with the packed file. What
 * the page asks for in words, such as Ctrl-C, is written here. Needs the npm registry.
 */

import { existsSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { PACKED_FILE, usePackedFile } from '../../support/own-package.ts';
import { packageRoot } from '../../support/package-root.ts';
import { getNpmEnvironment, toPattern } from './examples.ts';
import { Job } from './job.ts';

t.setTimeout(600_000);

const blocks = BLOCKS.filter(({ page }) => page === 'docs/tutorial.md');

/** Takes the next block of the page. */
function next(language: string): string {
  const block = blocks.shift();
  if (block?.language !== language)
    throw new Error(`expected a block of ${language}, but the next is ${JSON.stringify(block)}`);
  return block.text;
}

t.test('the tutorial prints what it shows, and the kill of the leader loses no task', async (t) => {
  const home = temporary(t);
  const shop = join(home, 'shop');
  const env = { PATH: process.env['PATH'], HOME: home, ...getNpmEnvironment() };
  const start = (script: string, cwd = shop): Job => {
    const job = new Job(script, cwd, env);
    t.teardown(() => job.stop('SIGKILL'));
    return job;
  };

  /** Writes a block to the file that the comment on its first line names. */
  const save = (text: string): void =>
    writeFileSync(join(shop, /^\/\/ (\S+)\n/.exec(text)?.[1] as string), text);
  const untilShown = (job: Job, shown: string, from = 0): Promise<unknown> =>
    job.until(shown, () => toPattern(shown).test(job.stdout.slice(from)));
  // Node.js ignores types, but the reader's editor does not.
  const checkTypes = (): Promise<string> =>
    start(
      `'${join(packageRoot(), 'node_modules/.bin/tsc')}' --noEmit --strict --skipLibCheck --module nodenext --rewriteRelativeImportExtensions --types node *.ts`,
    ).finish();

  t.comment('1. Install');
  // Other tests use this build, so it must not be made again.
  await start('npm pack --ignore-scripts --pack-destination ~', packageRoot()).finish();
  await start(usePackedFile(next('sh'), '~'), home).finish();

  t.comment('2. Run a task');
  save(next('ts'));
  const app = next('ts');
  save(app);
  t.equal(await start(next('sh')).finish(), next('text'));
  await checkTypes();
  writeFileSync(join(shop, 'app.ts'), app.replace('order: 1', "order: '1'"));
  await t.rejects(checkTypes(), /app\.ts.*error TS/, 'an order number in quotes does not compile');
  save(app);

  t.comment('3. Let it fail');
  save(next('ts'));
  const retried = start(next('sh'));
  t.equal(await retried.finish(), next('text'));
  t.match(retried.stderr, /the mail server is busy/);

  t.comment('4. Add a schedule');
  save(next('ts'));
  const scheduled = start(next('sh'));
  await untilShown(scheduled, next('text'));

  t.comment('5. Look inside');
  t.match(await start(next('sh')).finish(), toPattern(next('text')));
  const dashboard = start(next('sh'));
  await untilShown(dashboard, next('text'));
  t.match(await (await fetch(dashboard.stdout.split('\n')[0] as string)).text(), /<title>/);
  await Promise.all([dashboard.stop('SIGINT'), scheduled.stop('SIGINT')]);

  t.comment('6. Start three managers');
  const dev = start(next('sh'));
  const [, address = '', data = ''] = await dev.until('the cluster', () =>
    /manager 1 +serves (\S+).* data in (\S+)\n/s.exec(dev.stdout),
  );
  // If the port is in use, the page tells the reader to do the same.
  const withAddress = (text: string): string => text.replace('http://127.0.0.1:7101', address);
  await untilShown(dev, withAddress(next('text')));
  save(withAddress(next('ts')));
  await checkTypes();
  const orders = start(next('sh'));
  const getSent = (): Set<string> => new Set(orders.stdout.match(/^order \d+/gm));
  await untilShown(orders, next('text'));

  t.comment('7. Kill the leader');
  const getLeader = () => [...dev.stdout.matchAll(/leads in term .*pid (\d+)/g)].at(-1)?.[1];
  const killed = getLeader() as string;
  const printedBefore = dev.stdout.length;
  await start(next('sh').replace('PID', killed)).finish();
  // Nothing orders the two reports, so each is looked for by itself.
  for (const line of next('text').trim().split('\n'))
    await untilShown(dev, `${line}...`, printedBefore);
  await dev.until('another leader', () => getLeader() !== killed);
  // About ten orders wait at any time, so some of these were taken by the new leader.
  const target = getSent().size + 15;
  await orders.until('more receipts', () => getSent().size >= target);
  orders.pressEnter();
  const lastLine = /[^\n]*\n$/.exec(await orders.finish())?.[0];
  t.match(lastLine, toPattern(next('text')));
  t.equal(lastLine, `${getSent().size} orders, ${getSent().size} receipts, 0 lost\n`);

  t.comment('8. Clean up');
  await dev.stop('SIGINT');
  t.notOk(existsSync(data), 'the data of the managers is deleted');
  await start(next('sh')).finish();
  t.same(readdirSync(home), [PACKED_FILE]);
  t.same(blocks, [], 'every block was used');
});
