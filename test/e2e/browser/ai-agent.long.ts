/**
 * The chat of examples/ai-agent, installed with the packed file, and used in Chromium.
 * It first runs on its embedded agent, behind nginx and with a real provider package. Then it runs
 * with its scripted model on a cluster, whose worker and leader are killed.
 */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Page } from 'playwright-core';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS } from '../../support/e2e/pages.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';
import { getNpmEnvironment } from '../package/examples.ts';
import { openBrowser, openPage } from './browser.ts';
import { NO_NGINX, startModelApi, startNginx, Visitor } from './chat-site.ts';

t.setTimeout(900_000);

const GUIDE = 'docs/guides/streams.md';
/** The text of the example's scripted model: one line for each of its three calls. */
const LINES = [
  'Let me look at your order.',
  'Your parcel is lost, so I will ask for a refund.',
  'You get 49 euros back.',
];
const TEXT = LINES.join('\n');
/** The names that a block of a guide may use without declaring them. */
const BLOCK_PRELUDE = `import { defineHandlers, type QuorateClient } from 'quorate-cluster';
declare const client: QuorateClient;
declare const id: string;`;

/** The dashboard and the command line show each chunk as a line of JSON. Returns the text in them. */
const joinDeltas = (lines: string): string =>
  lines
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line).delta ?? '')
    .join('');

/** The folder in which the first test installs the example. The tests after it use that copy. */
const project = temporary(t);
const env = { PATH: process.env['PATH'], ...getNpmEnvironment() };

/** Runs a program in the project, and throws with its output if it fails. */
async function run(program: string, ...args: string[]): Promise<void> {
  await promisify(execFile)(program, args, { cwd: project, env }).catch(({ message, stdout }) => {
    throw new Error(`${message}\n${stdout}`);
  });
}

function startNode(t: Test, variables: NodeJS.ProcessEnv, ...args: string[]) {
  const child = spawn('node', args, {
    cwd: project,
    env: { ...env, ...variables },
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

/** Runs the example's `npm start` without npm, so that a kill reaches the server itself. */
async function startServer(t: Test, variables: NodeJS.ProcessEnv) {
  const { scripts } = JSON.parse(readFileSync(join(project, 'package.json'), 'utf8'));
  const [, ...args] = (scripts.start as string).split(' ');
  const withJournal = args.toSpliced(-1, 0, '--import', './journaled-handlers.mjs');
  const { stdout, kill } = startNode(t, variables, ...withJournal);

  let output = '';
  stdout.on('data', (text) => {
    output += text;
  });
  const url = await waitFor(
    'the server',
    () => /chat is at (\S+)/.exec(output)?.[1],
    () => output,
  );
  return { url, kill };
}

/** journaled-handlers.mjs notes each call of a tool, or of the scripted model, in this file. */
const JOURNAL = join(project, 'journal');
const readCalls = (): string => readFileSync(JOURNAL, 'utf8').trim().split('\n').join(', ');
t.beforeEach(() => writeFileSync(JOURNAL, ''));

/** Records every text of the answer that the page shows from now on. */
async function recordTexts(page: Page): Promise<() => Promise<string[]>> {
  await page.evaluate(`{
    const read = () => [...document.querySelectorAll('.assistant p')].map((p) => p.textContent).join('\\n');
    window.shown = [read()];
    const changes = { childList: true, characterData: true, subtree: true };
    new MutationObserver(() => shown.push(read())).observe(document.body, changes);
  }`);
  return () => page.evaluate<string[]>('shown');
}

t.test('the example can be installed, and its types are right', async (t) => {
  for (const folder of ['examples/ai-agent', 'test/e2e/browser/ai-agent'])
    cpSync(join(packageRoot(), folder), project, { recursive: true });
  await run('npm', 'pack', '--ignore-scripts', '--silent', packageRoot());
  await run('npm', 'install', '--ignore-scripts');

  // The example's tsconfig.json has the DOM's types, with which the guides must compile too.
  const blocks = BLOCKS.filter(({ page, language }) => page === GUIDE && language === 'ts');
  for (const [index, { text }] of blocks.entries()) {
    const name = text.includes('function sendStream') ? 'guide.ts' : `block-${index}.ts`;
    writeFileSync(join(project, name), `${BLOCK_PRELUDE}\n${text}`);
  }

  await t.resolves(run('node', join(packageRoot(), 'node_modules/typescript/bin/tsc')));
});

t.test('the agent copes with a faulty API, and the code of the guide works', (t) =>
  t.resolves(run('node', 'provider.test.mjs')),
);

t.test('a chat behind nginx', { skip: NO_NGINX, timeout: 600_000 }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  const model = await startModelApi(t);
  const port = await freePort(new Set(), null);
  const startChat = () =>
    startServer(t, { PORT: String(port), MODEL: 'model', MODEL_URL: model.url });
  let server = await startChat();

  const guideBlock = BLOCKS.find(({ page, text }) => page === GUIDE && text.includes('proxy_pass'));
  const location = guideBlock?.text.replace(':3000', `:${port}`);
  const url = await startNginx(t, `${location} location /silent { proxy_pass ${model.url}; }`);
  // With HTTP/1.0, nginx cannot tell a killed server from the end of a response.
  const oldHttpUrl = await startNginx(
    t,
    `location / { proxy_pass ${server.url}; proxy_http_version 1.0; }`,
  );

  const beginAnswer = async (t: Test, address = url) => {
    const visitor = await Visitor.open(t, browser, address);
    await visitor.ask();
    const call = await model.nextCall();
    call.write('Your parcel is');
    await visitor.see('Your parcel is');
    return { visitor, call };
  };
  const reachApproval = async (t: Test) => {
    const visitor = await Visitor.open(t, browser, url);
    await visitor.ask();
    (await model.nextCall()).askForRefund();
    await visitor.see('Approve');
    return visitor;
  };

  // The minute of silence passes during the next tests.
  const silent = await beginAnswer(t);
  const otherSilentRequest = fetch(`${url}/silent`).catch(() => null);

  await t.test('a reload keeps the conversation, and shows no text twice', async (t) => {
    const { visitor, call } = await beginAnswer(t);
    await visitor.page.reload();
    await visitor.see('Your parcel is');
    call.finish(' late.');
    t.same(await visitor.readAnswers(), ['Your parcel is late.']);

    await visitor.ask('Why?');
    const next = await model.nextCall();
    next.finish('Snow.');
    await visitor.readAnswers();
    await visitor.page.reload();

    t.same(await visitor.readAnswers(), ['Your parcel is late.', 'Snow.']);
    const conversation = next.messages.slice(1).map(({ content }) => content);
    t.same(conversation, ['Where is order 42?', 'Your parcel is late.', 'Why?']);
  });

  await t.test('a model that always responds with 500 fails the answer', async (t) => {
    const visitor = await Visitor.open(t, browser, url);
    await visitor.ask();
    for (let tries = 0; tries < 3; tries++) (await model.nextCall()).fail();

    t.same(await visitor.readAnswers('failed'), []);
    t.equal(
      await visitor.page.getByRole('alert').innerText(),
      'The answer could not be completed.',
    );

    await visitor.ask('Hello?');
    const next = await model.nextCall();
    next.finish('Hello.');
    t.same(await visitor.readAnswers(), ['Hello.'], 'the chat goes on');
    t.same(
      next.messages.map(({ role }) => role),
      ['system', 'user', 'user'],
    );
  });

  await t.test('Stop ends the request to the model, and keeps the text', async (t) => {
    const { visitor, call } = await beginAnswer(t);

    await visitor.click('Stop');

    await waitFor("the end of the model's request", () => call.response.closed);
    t.same(await visitor.readAnswers('cancelled'), ['Your parcel is']);
    await visitor.page.reload();
    t.same(await visitor.readAnswers('cancelled'), ['Your parcel is']);
  });

  await t.test('the chat goes on after Stop has ended a request for approval', async (t) => {
    const visitor = await reachApproval(t);
    await visitor.click('Stop');
    await visitor.readAnswers('cancelled');

    await visitor.ask('Never mind.');
    const next = await model.nextCall();
    next.finish('Fine.');

    t.same(await visitor.readAnswers(), ['I will refund it.', 'Fine.']);
    t.same([next.messages.flatMap((message) => message.tool_calls ?? []), readCalls()], [[], '']);
  });

  await t.test('an approved refund runs once, through reloads and retries', async (t) => {
    const visitor = await reachApproval(t);
    await visitor.page.reload();
    await visitor.click('Approve');
    (await model.nextCall()).fail();
    const broken = await model.nextCall();
    broken.write('You get');
    await visitor.page.reload();
    await visitor.see('You get');

    broken.response.destroy();
    (await model.nextCall()).finish('It is paid.');

    t.same(await visitor.readAnswers(), ['I will refund it.', 'It is paid.']);
    t.match(await visitor.page.locator('.tool').allTextContents(), [/^refund .*receipt/]);
    t.same([readCalls(), visitor.resumeStatuses], ['refund', [200, 200]]);
  });

  await t.test('another user cannot read, stop or approve an answer', async (t) => {
    const owner = await reachApproval(t);
    // The other user learns every id from a request of the owner, which never reaches the server.
    await owner.page.route('**/approve', (route) => route.fulfill({ status: 204 }), { times: 1 });
    const [approval] = await Promise.all([
      owner.page.waitForRequest('**/approve'),
      owner.click('Approve'),
    ]);
    const data = approval.postDataJSON();
    const chatUrl = `${url}/api/chat/${new URL(owner.page.url()).searchParams.get('chat')}`;

    const other = await Visitor.open(t, browser, owner.page.url());
    const { request } = other.page;
    t.same(await (await request.get(chatUrl)).json(), []);
    t.equal((await request.get(`${chatUrl}/stream`)).status(), 204);
    for (const action of ['stop', 'approve'])
      t.equal((await request.post(`${url}/api/chat/${action}`, { data })).status(), 404, action);

    await other.ask();
    (await model.nextCall()).finish('Another chat.');
    t.same(await other.readAnswers(), ['Another chat.']);

    await owner.click('Deny');
    (await model.nextCall()).finish('No refund.');
    t.same([await owner.readAnswers(), readCalls()], [['I will refund it.', 'No refund.'], '']);

    await owner.ask('Thanks.');
    (await model.nextCall()).finish('Bye.');
    t.equal((await owner.readAnswers()).at(-1), 'Bye.', 'the chat goes on after a denial');
  });

  await t.test('the connection outlasts a silence after which nginx gives up', async (t) => {
    t.equal((await otherSilentRequest)?.status, 504);

    silent.call.finish(' here.');

    t.same(await silent.visitor.readAnswers(), ['Your parcel is here.']);
    t.same(silent.visitor.resumeStatuses, []);
  });

  await t.test('every page continues by itself after the web server was killed', async (t) => {
    const readers = [await beginAnswer(t), await beginAnswer(t, oldHttpUrl)].map(
      ({ visitor }) => visitor,
    );
    const approver = await reachApproval(t);
    const newcomer = await Visitor.open(t, browser, url);

    await server.kill();
    await newcomer.ask();
    for (const reader of readers) {
      await reader.see('Reconnecting');
      await waitFor('a 502', () => reader.resumeStatuses.includes(502));
    }
    server = await startChat();

    for (let answers = 0; answers < 3; answers++) (await model.nextCall()).finish('It was lost.');
    for (const visitor of [...readers, newcomer])
      t.same(await visitor.readAnswers(), ['It was lost.']);

    await approver.click('Approve');
    (await model.nextCall()).finish('It is paid.');
    t.same(await approver.readAnswers(), ['I will refund it.', 'It is paid.']);
  });

  t.equal(model.countUnexpectedCalls(), 0);
});

t.test('an agent repeats no finished call, and its page shows no text twice', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  // `plainText` turns TLS off, and gives the reason.
  const plainText = 'the example is written for quorate dev';
  const cluster = await TestCluster.start(t, { workers: [], plainText });

  const variables = { ...environmentFor(cluster.local.addresses), PORT: '0' };

  // These handlers make the first `findOrder` and the first `model 1` hang until they are killed.
  const flags = '--node w --log-level error --data-dir worker --handlers journaled-handlers.mjs';
  const startWorker = () =>
    startNode(t, variables, 'node_modules/.bin/quorate', 'worker', ...flags.split(' '));
  let worker = startWorker();
  const { url } = await startServer(t, variables);

  const visitor = await Visitor.open(t, browser, url);
  const { page } = visitor;
  const getShown = await recordTexts(page);
  await visitor.ask();
  const { id } = await waitFor('the task', async () => (await cluster.client.listTasks())[0]);

  // The first kill comes when one tool has finished, while the other hangs.
  const hasTracked = async () =>
    (await cluster.client.listCheckpoints(id)).some(({ name }) =>
      name.startsWith('show trackParcel'),
    );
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
  await streamedSteps.getByText(' lost,').waitFor();
  const following = cluster.startCli('logs', '--stream', '--follow', id);
  await waitFor('the command line', () => following.stdout().includes('lost,'));
  await worker.kill();
  startWorker();

  const approve = page.getByRole('button', { name: 'Approve' });
  await approve.waitFor();
  const calls = 'model 0, findOrder, trackParcel, findOrder, model 1, model 1';
  t.equal(readCalls(), calls, 'only the interrupted calls repeat, and the refund waits');
  await streamedSteps.getByText('tool-approval-request').waitFor();
  const dashboardTexts = (await streamedSteps.allTextContents()).map(joinDeltas).filter(Boolean);
  t.same(dashboardTexts, LINES.slice(0, 2), 'the dashboard');

  // The last answer pauses until the file `leader-killed` exists.
  await approve.click();
  await page.getByText('You get 49').waitFor();
  t.notOk(await approve.isVisible());
  await cluster.killLeader();
  writeFileSync(join(project, 'leader-killed'), '');
  await visitor.readAnswers();

  t.equal(readCalls(), `${calls}, refund, model 2`);
  // The page has only ever shown a beginning of the final text, so nothing appeared twice.
  const shown = [...shownBeforeReload, ...(await getShown())];
  t.same([shown.filter((text) => !TEXT.startsWith(text)), shown.at(-1)], [[], TEXT]);

  // A terminal cannot take text back, so it keeps the interrupted half of the second line.
  const { stdout, stderr } = await following.done;
  t.equal(
    joinDeltas(stdout),
    LINES.toSpliced(1, 0, 'Your parcel is lost,').join(''),
    'the command line',
  );
  t.same(stderr.match(/step .* was reset/g), ['step model 1 was reset']);
});
