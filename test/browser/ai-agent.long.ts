/**
 * examples/ai-agent, installed with the packed file on Node.js 22, and used in Chromium. The worker
 * is killed among the tools and in the middle of an answer, the page is reloaded, and the leader is
 * killed during the last answer.
 */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';
import type { Page } from 'playwright-core';
import { environmentFor, TestCluster, temporary, waitFor } from '../e2e/cluster.js';
import { BLOCKS } from '../e2e/pages.js';
import t, { type Test } from '../exact-tap.js';
import { getNpmEnvironment } from '../install/examples.js';
import { fetchNode } from '../support/fetch-node.js';
import { packageRoot } from '../support/package-root.js';
import { openBrowser, openPage } from './browser.js';

t.setTimeout(600_000);

const PROVIDER = '@ai-sdk/openai-compatible@3.0.103';
/** The text of the example's scripted model: one line for each of its three calls. */
const LINES = [
  'Let me look at your order.',
  'Your parcel is lost, so I will ask for a refund.',
  'You get 49 euros back.',
];
const TEXT = LINES.join('\n');

/** The folder in which the second test installs the example. The tests after it use that copy. */
const project = temporary(t);
const nodeFolder = fetchNode(22);
const skip = nodeFolder === null && 'npm could not fetch Node.js 22';
const env = { PATH: `${nodeFolder}${delimiter}${process.env['PATH']}`, ...getNpmEnvironment() };

/** Runs a program in the project, and throws with its output if it fails. */
async function run(program: string, ...args: string[]): Promise<void> {
  await promisify(execFile)(program, args, { cwd: project, env }).catch(({ message, stdout }) => {
    throw new Error(`${message}\n${stdout}`);
  });
}

function startNode(t: Test, cluster: TestCluster, ...args: string[]) {
  const child = spawn('node', args, {
    cwd: project,
    env: { ...env, ...environmentFor(cluster.local.addresses), PORT: '0' },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const exited = once(child, 'exit');
  const kill = async (): Promise<void> => {
    child.kill('SIGKILL');
    await exited;
  };

  t.teardown(kill);
  return { stdout: child.stdout, kill };
}

/** Records every text that the page shows from now on. */
async function recordTexts(page: Page): Promise<() => Promise<string[]>> {
  await page.evaluate(`{
    const main = document.querySelector('main');
    window.shown = [main.textContent];
    new MutationObserver(() => shown.push(main.textContent)).observe(main, { childList: true });
  }`);
  return () => page.evaluate<string[]>('shown');
}

t.test('the page reconnects after a 502, but not after a 404', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  const page = await browser.newPage();
  const path = join(packageRoot(), 'examples/ai-agent/index.html');
  const body = 'data: {"type":"end","state":"succeeded"}\n\n';
  let statuses = [502, 502];
  await page.route('**/*', (route) => route.fulfill({ path }));
  await page.route(/\/stream/, (route) =>
    route.fulfill({ status: statuses.shift() ?? 200, contentType: 'text/event-stream', body }),
  );
  const finalStatus = page.getByText(/succeeded|not available/);

  await page.goto('http://localhost/?id=a');
  t.equal(await finalStatus.innerText(), 'succeeded');

  statuses = [404, 404];
  await page.reload();
  t.equal(await finalStatus.innerText(), 'This answer is not available.');
});

t.test('the example can be installed, and its types are right', { skip }, async (t) => {
  for (const folder of ['examples/ai-agent', 'test/browser/ai-agent'])
    cpSync(join(packageRoot(), folder), project, { recursive: true });
  await run('npm', 'pack', '--ignore-scripts', '--silent', packageRoot());
  await run('npm', 'install', '--ignore-scripts', PROVIDER);

  await t.resolves(run('node', join(packageRoot(), 'node_modules/typescript/bin/tsc')));
});

t.test(
  'the agent copes with a faulty API, and the code of the guide works',
  { skip },
  async (t) => {
    const blocks = BLOCKS.filter(
      ({ page, text }) => page === 'docs/guides/streams.md' && text.includes('export '),
    );
    writeFileSync(join(project, 'guide.ts'), blocks.map(({ text }) => text).join('\n'));

    await t.resolves(run('node', 'provider.test.mjs'));
  },
);

t.test(
  'an agent repeats no finished call, and its page shows no text twice',
  { skip },
  async (t) => {
    const browser = await openBrowser(t);
    if (browser === null) return;

    // `plainText` turns TLS off, and gives the reason.
    const plainText = 'the example is written for quorate dev';
    const cluster = await TestCluster.start(t, { workers: [], plainText });

    // journaled-handlers.mjs appends each call of the model or of a tool to this file. It also
    // makes the first `findOrder` and the first `model 1` hang, so that the test can kill them.
    writeFileSync(join(project, 'journal'), '');
    const readCalls = () =>
      readFileSync(join(project, 'journal'), 'utf8').trim().split('\n').join(', ');

    const flags = '--node w --log-level error --data-dir worker --handlers journaled-handlers.mjs';
    const startWorker = () =>
      startNode(t, cluster, 'node_modules/.bin/quorate', 'worker', ...flags.split(' '));
    let worker = startWorker();
    const url = String(await once(startNode(t, cluster, 'server.ts').stdout, 'data')).trim();

    const { page, wrong: pageErrors } = await openPage(browser, url);
    page.setDefaultTimeout(120_000);
    await page.getByRole('button', { name: 'Ask' }).click();
    await page.waitForURL(/id=/);
    const id = new URL(page.url()).searchParams.get('id') as string;
    const getShown = await recordTexts(page);
    t.equal((await fetch(`${url}/stream?id=${id}`)).status, 404, 'another user cannot read along');

    // The first kill comes when one tool has finished, while the other hangs.
    const hasTracked = async () =>
      (await cluster.client.listCheckpoints(id)).some(({ name }) => name.startsWith('trackParcel'));
    await waitFor('the second tool, while the first still runs', hasTracked, readCalls);
    await worker.kill();
    worker = startWorker();

    // The page is reloaded in the middle of the second answer.
    await page.getByText('Your parcel is lost,').waitFor();
    const shownBeforeReload = await getShown();
    await page.reload();
    await page.getByText('Your parcel is lost,').waitFor();
    await recordTexts(page);

    // The second kill interrupts that answer, while the dashboard and the CLI follow it too.
    const dashboard = await openPage(browser, `${cluster.local.addresses[0]}/tasks/${id}`);
    const streamedSteps = dashboard.page.locator('.streamed-step pre');
    await streamedSteps.getByText('Your parcel is lost,').waitFor();
    const following = cluster.startCli('logs', '--stream', '--follow', id);
    await waitFor('the command line', () => following.stdout().includes('lost,'));
    await worker.kill();
    startWorker();

    const approve = page.getByRole('button', { name: 'Approve' });
    await approve.waitFor();
    const calls = 'model 0, findOrder, trackParcel, findOrder, model 1, model 1';
    t.equal(readCalls(), calls, 'only the interrupted calls repeat, and the refund waits');
    await streamedSteps.getByText('question').waitFor();
    t.same((await streamedSteps.allTextContents()).slice(0, 2), LINES.slice(0, 2), 'the dashboard');

    // The last answer pauses until the file `leader-killed` exists.
    await approve.click();
    await page.getByText('You get 49').waitFor();
    t.notOk(await approve.isVisible());
    await cluster.killLeader();
    writeFileSync(join(project, 'leader-killed'), '');
    await page.getByText('succeeded').waitFor();

    t.equal(readCalls(), `${calls}, refund, model 2`);
    // The page has only ever shown a beginning of the final text, so nothing appeared twice.
    const shown = [...shownBeforeReload, ...(await getShown())];
    t.same(
      [shown.filter((text) => !TEXT.startsWith(text)), shown.at(-1), pageErrors],
      [[], TEXT, []],
    );

    // A terminal cannot take text back, so it keeps the interrupted half of the second line.
    const { stdout, stderr } = await following.done;
    const printed = stdout.split('\n').filter((line) => /^\w/.test(line));
    t.same(printed, LINES.toSpliced(1, 0, 'Your parcel is lost,'), 'the command line');
    t.same(stderr.match(/step .* was reset/g), ['step model 1 was reset']);
  },
);
