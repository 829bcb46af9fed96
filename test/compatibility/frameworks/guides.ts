/** Runs the code of the guides in STACK_PAGES. Only its addresses are changed. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import {
  chownSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { startAgent } from '../../../src/agent/index.ts';
import type { Handlers } from '../../../src/index.ts';
import { STACK_PAGES } from '../../support/doc-pages.ts';
import { BLOCKS } from '../../support/e2e/pages.ts';
import { freePorts } from '../../support/processes.ts';
import { NEST_TSC, type Project, TSC, until } from './project.ts';

const [PORT] = await freePorts(1);
const POSTGRES = process.env['POSTGRES_BIN'] ?? '/usr/lib/postgresql/15/bin';

/** Writes each block of a page into the subfolder `name`, as the file that its first line names. */
function writeFiles({ folder, cluster }: Project, page: string, name: string): void {
  cpSync(join(folder, 'guides'), join(folder, name), { recursive: true });
  for (const { text } of BLOCKS.filter((each) => each.page === page && each.language !== 'text')) {
    const path = join(folder, name, /^\/\/ (\S+)\n/.exec(text)?.[1] ?? assert.fail(text));
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(
      path,
      text
        .replace('listen(3000)', `listen(${PORT}, '127.0.0.1')`)
        .replace('port: 3000', `port: ${PORT}`)
        .replace(/http:\/\/127.0.0.1:7101|https:\/\/jobs.example/, cluster.addresses[0] as string),
    );
  }
}

/** Signs up, and sends SIGTERM twice while the handler runs. Returns the output of the server. */
async function signUp(project: Project, name: string, command: string, ready = '') {
  const server = project.run(`-C ${name} ${command}`);
  let output = '';
  server.child.stdout?.on('data', (text) => {
    output += text;
  });
  const waitFor = (what: string, holds: () => boolean | Promise<boolean>) =>
    Promise.race([server, until(what, holds)]);

  const url = `http://127.0.0.1:${PORT}/signups`;
  await waitFor(ready, () => output.includes(ready));
  await waitFor(url, async () => (await fetch(url, { method: 'HEAD' }).catch(() => null)) !== null);

  const headers = { 'content-type': 'application/json' };
  const response = await fetch(url, { method: 'POST', headers, body: '{"email":"ada"}' });
  assert.equal(response.status, 202);
  assert.match(await response.text(), /^\{"id":"[\w-]+"\}$/);

  await waitFor('the handler', () => output.includes('sending ada'));
  server.child.kill();
  // A launcher may repeat the signal. Two signals at the same moment would be merged into one.
  await setTimeout(100);
  server.child.kill();
  await setTimeout(100);
  writeFileSync(join(project.folder, name, 'ada'), '');
  await server.catch((error) => assert.equal(error.signal, 'SIGTERM', error));
  assert.match(output, /^sent ada$/m);
  return output;
}

export async function checkServerGuide(project: Project, name: string): Promise<void> {
  writeFiles(project, STACK_PAGES.frameworks, name);
  await signUp(project, name, `node ${name}.mjs`);
}

export async function checkNestGuide(project: Project): Promise<void> {
  writeFiles(project, STACK_PAGES.frameworks, 'nest-guide');
  await project.run('cp nestjs/quorate.module.ts nest-guide');
  await project.run(`${NEST_TSC} nest-guide/main.ts`);
  assert.match(await signUp(project, 'nest-guide', 'node main.js'), /sent ada.*destroyed/s);
}

export async function checkNextGuide(project: Project): Promise<void> {
  writeFiles(project, STACK_PAGES.frameworks, 'next-guide');
  await project.run('rm next-guide/*.ts');
  await project.run('-C next-guide next build');
  await project.run('test ! -e next-guide/data');

  // A task from before the start must run without a request.
  const dataDir = join(project.folder, 'next-guide/data');
  const { client, close } = await startAgent({
    dataDir,
    handlers: { other: () => {} } as Handlers,
  });
  await client.submit('welcome', { email: 'early' }).finally(close);
  await project.run('touch next-guide/early');

  const start = `NEXT_MANUAL_SIG_HANDLE=true next start --hostname 127.0.0.1 --port ${PORT}`;
  await signUp(project, 'next-guide', start, 'sent early');
}

export async function checkServerlessGuide(project: Project): Promise<void> {
  writeFiles(project, STACK_PAGES.frameworks, 'serverless');
  const { stdout } = await project.run('node serverless/invoke.mjs');
  const { id } = JSON.parse(stdout);
  assert.equal((await project.cluster.client.getTask(id)).queue, 'welcome');
  await project.cluster.client.cancel(id);
}

export async function checkWebhookGuide(project: Project): Promise<void> {
  writeFiles(project, STACK_PAGES.frameworks, 'webhooks');
  await project.run('node webhooks/webhooks.test.mjs');
}

/** Runs the outbox's tests and its guide on a private PostgreSQL server, which has no TCP port. */
export async function checkOutbox(project: Project): Promise<void> {
  writeFiles(project, STACK_PAGES.transactions, 'outbox');
  await project.run(
    `${TSC} --skipLibCheck --module nodenext --rewriteRelativeImportExtensions outbox/*.mts`,
  );

  const home = mkdtempSync(join(tmpdir(), 'quorate-postgres-'));
  // PostgreSQL refuses to run as root.
  const user = process.getuid?.() === 0 ? { uid: 65534, gid: 65534 } : null;
  if (user !== null) chownSync(home, user.uid, user.gid);
  const control = (...args: string[]) =>
    execFileSync(`${POSTGRES}/pg_ctl`, ['-D', `${home}/data`, '-l', 'log', ...args], {
      cwd: home,
      ...user,
    });
  const run = (command: string) =>
    project.run(`-u DATABASE_URL PGHOST=${home} PGUSER=postgres ${command}`);
  const psql = (args: string) => run(`${POSTGRES}/psql -At -v ON_ERROR_STOP=1 ${args}`);

  async function order(): Promise<void> {
    const id = (await run('node outbox/order.mts')).stdout.trim();
    await until('the relay', async () => (await psql('-c "table outbox"')).stdout === '');
    assert.equal((await project.cluster.client.getTask(id)).group, 'customer-7');
  }

  try {
    control('init', '-o', '--username postgres --auth trust --encoding UTF8 --no-locale --no-sync');
    control('start', '-o', `-h '' -k ${home}`);
    await psql('-f outbox/outbox.sql -c "create table orders (item text)"');
    await run('node outbox/outbox.test.mjs');
    await psql('-f outbox/commit-order.sql -c "drop table parcels, saved, accounts"');
    await run('node outbox/outbox.test.mjs --commit-order');

    void run('node outbox/relay.mts');
    await order();

    await psql('-c "drop function outbox_assign_position cascade"');
    control('restart');
    await order();
  } finally {
    if (existsSync(`${home}/data/postmaster.pid`)) control('stop');
    rmSync(home, { recursive: true });
  }
}
