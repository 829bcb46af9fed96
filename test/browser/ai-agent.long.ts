/** examples/ai-agent in Chromium. Its worker is killed among the tools, and in the middle of an answer. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../src/client/index.js';
import { waitFor } from '../e2e/cluster.js';
import t from '../exact-tap.js';
import { packageRoot } from '../support/package-root.js';
import { InProcessCluster } from '../unit/manager/in-process.js';
import { openBrowser, openPage } from './browser.js';

t.setTimeout(600_000);

const TEXT = [
  'Let me look at your order.',
  'Your parcel is lost, so I will ask for a refund.',
  'You get 49 euros back.',
].join('\n');

t.test('an agent repeats no finished call, and its page shows no text twice', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;
  const cluster = await InProcessCluster.open(t, 1);
  const address = cluster.addressOf(1);
  const client = cluster.closing(new QuorateClient({ managers: [address] }));
  const journal = join(cluster.root, 'journal');
  writeFileSync(journal, '');
  const env = { ...process.env, JOURNAL: journal, PORT: '0', QUORATE_MANAGERS: address };
  const start = (...args: string[]) => {
    const child = spawn(process.execPath, args, {
      cwd: packageRoot(),
      env,
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    const exited = once(child, 'exit');
    const close = async (): Promise<void> => {
      child.kill('SIGKILL');
      await exited;
    };
    return cluster.closing({ stdout: child.stdout, close });
  };
  const { bin } = JSON.parse(readFileSync(join(packageRoot(), 'package.json'), 'utf8'));
  const flags = ['--node', 'w', '--log-level', 'error', '--data-dir', join(cluster.root, 'worker')];
  const startWorker = () =>
    start(bin.quorate, 'worker', ...flags, '--handlers', 'dist/test/browser/ai-agent-handlers.js');
  let worker = startWorker();
  const [url] = await once(start('examples/ai-agent/server.mjs').stdout, 'data');
  const { page, wrong } = await openPage(browser, String(url).trim());
  page.setDefaultTimeout(120_000);
  await page.getByRole('button', { name: 'Ask' }).click();
  await page.waitForURL(/id=/);
  await page.evaluate(`{
    const main = document.querySelector('main');
    window.shown = new Set();
    new MutationObserver(() => shown.add(main.textContent)).observe(main, { childList: true });
  }`);

  const id = new URL(page.url()).searchParams.get('id') as string;
  const readCalls = () => readFileSync(journal, 'utf8').trim().split('\n').join(', ');
  const hasTracked = async () =>
    (await client.listCheckpoints(id)).some(({ name }) => name.startsWith('trackParcel'));
  await page.getByText('your order.').waitFor();
  await waitFor('the second tool, while the first still runs', hasTracked, readCalls);
  await worker.close();
  worker = startWorker();
  await page.getByText('Your parcel is lost,').waitFor();
  await worker.close();
  startWorker();

  const approve = page.getByRole('button', { name: 'Approve' });
  await approve.waitFor();
  const calls = 'model 0, findOrder, trackParcel, findOrder, model 1, model 1';
  t.equal(readCalls(), calls, 'only the interrupted calls repeat, and the refund waits');
  await approve.click();
  await page.getByText('succeeded').waitFor();
  t.equal(readCalls(), `${calls}, refund, model 2`);
  const shown = await page.evaluate<string[]>('[...shown]');
  t.same([shown.filter((text) => !TEXT.startsWith(text)), shown.at(-1), wrong], [[], TEXT, []]);
});
