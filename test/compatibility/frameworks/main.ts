/**
 * Installs the packed file, and uses it with the tools of real applications, unconfigured, against
 * a cluster with TLS. Arguments select checks by name. The tools are locked in tools/.
 */

import assert from 'node:assert/strict';
import { type ChildProcess, execFile, spawnSync } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import type { Readable } from 'node:stream';
import { promisify } from 'node:util';
import { Worker } from '../../../src/index.ts';
import type { ResponseOf } from '../../../src/protocol/http.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { fetchWith } from '../../support/e2e/http.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { linkPackage } from '../../support/own-package.ts';
import { packageRoot } from '../../support/package-root.ts';
import { temporary } from '../../support/processes.ts';
import {
  checkNestGuide,
  checkNextGuide,
  checkOutbox,
  checkServerGuide,
  checkServerlessGuide,
  checkWebhookGuide,
} from './guides.ts';
import { checkNodemon, checkNpmStart, checkTsxThreads } from './launchers.ts';
import { NEST_TSC, TSC, TSC_5 } from './project.ts';
import { checkNextDev, checkNextStandalone, checkPm2 } from './reloads.ts';

const ROOT = packageRoot();
const TOOLS = join(ROOT, 'test/compatibility/frameworks/tools');
/** Below the tools, so that it finds them. */
const PROJECT = join(TOOLS, '.out');
/** Has no node_modules above it. */
const OUTSIDE = temporary('stacks');
const tools = JSON.parse(readFileSync(join(TOOLS, 'package.json'), 'utf8')).dependencies;

const cluster = await LocalCluster.start({ managers: 1, workers: [], directory: OUTSIDE });
const { client, addresses: managers, credentials } = cluster;
const workerToken = readFileSync(cluster.tokenFile('worker'), 'utf8').trim();
const env = {
  ...process.env,
  PATH: [
    join(TOOLS, 'node_modules/.bin'),
    join(ROOT, 'node_modules/.bin'),
    process.env['PATH'],
  ].join(delimiter),
  NO_COLOR: '1',
  NEXT_TELEMETRY_DISABLED: '1',
  DENO_NO_UPDATE_CHECK: '1',
  DO_NOT_TRACK: '1',
  QUORATE_MANAGERS: managers[0],
  QUORATE_TOKEN: credentials.token,
  QUORATE_WORKER_TOKEN: workerToken,
  QUORATE_DATA_DIR: OUTSIDE,
  PM2_HOME: join(OUTSIDE, 'pm2'),
  ROOT,
  OUTSIDE,
};
const children: ChildProcess[] = [];

// An interruption skips every `finally`, and does not reach the daemon of pm2. This listener must
// run before OUTSIDE is removed, because that folder has the daemon's socket.
process.prependListener('exit', () => {
  for (const child of children) child.kill('SIGKILL');
  if (existsSync(env.PM2_HOME)) spawnSync('pm2', ['kill'], { env, timeout: 60_000 });
});

/** Runs one command in the project. Rejects unless it exits with 0. */
function run(command: string) {
  const options = {
    cwd: PROJECT,
    env,
    timeout: Number(process.env['STACK_TIMEOUT_MS'] ?? 300_000),
    killSignal: 'SIGKILL',
    // An uncaught error prints its line of a minified bundle.
    maxBuffer: 2 ** 26,
  } as const;
  const running = promisify(execFile)('sh', ['-c', `exec env ${command}`], options);
  children.push(running.child);
  running.catch(() => {});
  return running;
}

/** Runs the commands in order. The last must print `ok`, and no bundler may warn. */
async function expectOk(...commands: string[]): Promise<void> {
  for (const command of commands.slice(0, -1)) {
    const { stdout, stderr } = await run(command);
    assert.doesNotMatch(stdout + stderr, /WARNING|encountered \d+ warning/);
  }
  assert.equal((await run(commands.at(-1) as string)).stdout.trim(), 'ok');
}

const write = (name: string, text: string): void => writeFileSync(join(PROJECT, name), text);
const nextOutput = async ({ stdout }: ChildProcess): Promise<string> =>
  String(await once(stdout as Readable, 'data', { signal: AbortSignal.timeout(120_000) })).trim();
const INSTALL = 'npm install --prefer-offline --no-audit --no-fund --loglevel=error';

/** Returns the command that bundles `entry` into the folder `path`. */
function writeWebpack(entry: string, path: string, externals = {}): string {
  const options = { mode: 'production', target: 'node', entry, externals, output: { path } };
  write(
    'pack.cjs',
    `require('webpack')(${JSON.stringify(options)}, (error, stats) => console.log(error ?? String(stats)))`,
  );
  return 'node pack.cjs';
}

/** Makes a folder outside the project, in which Quorate is the only package. */
function createLinkedProject(name: string): string {
  const folder = join(OUTSIDE, `with-package-${name}`);
  linkPackage(folder, join(PROJECT, 'node_modules/quorate-cluster'));
  return folder;
}

const NOT_EXTERNAL = /^\w*Error: \S+\/agent cannot be bundled|^\w+ \[ConfigError\]: \S+\/agent/m;
const project = { folder: PROJECT, outside: OUTSIDE, cluster, run };

const CHECKS: Record<string, () => Promise<unknown>> = {
  publint: () => run('publint run quorate.tgz --strict'),
  attw: () => run('attw quorate.tgz'),
  node: () => expectOk('node --no-addons app.mjs'),

  async agent() {
    await expectOk('node agent.mjs');
    const bundle = 'esbuild --bundle --platform=node --minify agent.mjs';
    const folder = createLinkedProject('esbuild');
    for (const [format, file] of Object.entries({ cjs: 'agent.cjs', esm: 'agent.mjs' })) {
      const build = `${bundle} --format=${format} --outfile=${folder}/${file}`;
      const start = `-C $OUTSIDE node ${folder}/${file}`;
      await run(build);
      await assert.rejects(run(start), NOT_EXTERNAL);
      await expectOk(`${build} --external:quorate-cluster/agent`, start);
    }
  },

  async 'agent-bundlers'() {
    const folder = createLinkedProject('bundlers');
    await expectOk(
      `ncc build agent.mjs --no-cache -e quorate-cluster/agent -o ${folder}/ncc`,
      `-C $OUTSIDE node ${folder}/ncc/index.mjs`,
    );

    const start = `-C $OUTSIDE node ${folder}/main.js`;
    await run(writeWebpack('./agent.mjs', folder));
    await assert.rejects(run(start), NOT_EXTERNAL);
    const externals = { 'quorate-cluster/agent': 'commonjs quorate-cluster/agent' };
    await expectOk(writeWebpack('./agent.mjs', folder, externals), start);
  },

  async esbuild() {
    const bundle = 'esbuild --bundle --platform=node';
    await expectOk(
      `${bundle} app.mjs --minify --outfile=$OUTSIDE/app.cjs`,
      'BLOCK_MS=14000 node $OUTSIDE/app.cjs',
    );
    await expectOk(
      `${bundle} app.mjs --format=esm --outfile=$OUTSIDE/app.mjs`,
      'node $OUTSIDE/app.mjs',
    );
    await expectOk(`${bundle} assets.mjs --format=esm --outfile=bundled.mjs`, 'node bundled.mjs');
  },

  ncc: () =>
    expectOk('ncc build app.mjs --no-cache -o $OUTSIDE/ncc', 'node $OUTSIDE/ncc/index.mjs'),
  webpack: () =>
    expectOk(writeWebpack('./app.mjs', join(OUTSIDE, 'webpack')), 'node $OUTSIDE/webpack/main.js'),
  next: () => expectOk('next build next', 'cat next/.next/server/app/task.body'),
  'next-dev': () => checkNextDev(project),
  'next-standalone': () => checkNextStandalone(project),
  'pm2-fork': () => checkPm2(project, 'fork'),
  'pm2-cluster': () => checkPm2(project, 'cluster'),
  'npm-start': () => checkNpmStart(project),
  nodemon: () => checkNodemon(project),
  'tsx-threads': () => checkTsxThreads(project),
  jest: () => run('jest jest.test.js --cacheDirectory $OUTSIDE/jest'),
  vitest: () => run('vitest run vitest.test.mjs'),

  async commonjs() {
    for (const tsc of [TSC, TSC_5])
      for (const module of ['commonjs', 'node16'])
        await expectOk(
          `${tsc} --skipLibCheck --module ${module} commonjs.ts`,
          'node --no-experimental-require-module commonjs.js',
        );
  },

  bun: () => expectOk('bun app.mjs'),
  deno: () => expectOk('DENO_DIR=$OUTSIDE/deno deno run -A app.mjs'),

  pnpm() {
    for (const name of ['app.mjs', 'quorate.tgz'])
      cpSync(join(PROJECT, name), join(OUTSIDE, 'pnpm', name));
    return expectOk(
      'pnpm --dir $OUTSIDE/pnpm --store-dir $OUTSIDE/store add --allow-build=classic-level ./quorate.tgz',
      'node $OUTSIDE/pnpm/app.mjs',
    );
  },

  async yarn() {
    for (const name of ['agent.mjs', 'quorate.tgz'])
      cpSync(join(PROJECT, name), join(OUTSIDE, 'yarn', name));
    const commands = [
      'npm init --yes',
      'yarn add quorate-cluster@file:quorate.tgz --cache-folder ../yarn-cache --registry $(npm config get registry)',
      'node agent.mjs',
    ];
    await expectOk(...commands.map((command) => `-C $OUTSIDE/yarn ${command}`));
  },

  mongoose: () => expectOk('node mongoose.mjs'),

  opentelemetry() {
    // After Quorate, as in an application that adds tracing later: npm must find one common API.
    const packages = ['sdk-trace', 'context-async-hooks', 'core', 'instrumentation-http'].map(
      (name) => `@opentelemetry/${name}`,
    );
    return expectOk(
      `${INSTALL} ${packages.map((name) => `${name}@${tools[name]}`).join(' ')}`,
      'node tracing.cjs',
    );
  },

  async openapi() {
    const packed = readFileSync(
      join(PROJECT, 'node_modules/quorate-cluster/docs/openapi.json'),
      'utf8',
    );
    const served = await fetchWith({ ...credentials }, `${managers[0]}/v1/openapi.json`);
    assert.deepEqual(await served.json(), JSON.parse(packed));
    write('openapi.json', packed);

    const worker = new Worker({
      nodeId: 'programs',
      managers,
      token: workerToken,
      dataDir: null,
      containers: false,
      logger: silentLogger,
    });
    await worker.start();

    await expectOk(
      'validate-api openapi.json',
      'openapi-typescript openapi.json -o api.ts',
      `${TSC} --skipLibCheck --module nodenext generated.mts`,
      'NODE_EXTRA_CA_CERTS=ca.pem node generated.mjs',
    ).finally(() => worker.close());
  },

  async nestjs() {
    await run(`${NEST_TSC} nestjs/*.ts`);
    await run('node nestjs/shutdown.js');
    assert.match(
      (await run('node nestjs/main.js')).stdout,
      /LOG \[Quorate\] registered.*Hello, Ada/s,
    );
  },

  async fastify() {
    await run(
      `${TSC} --skipLibCheck --module nodenext --noEmit --allowImportingTsExtensions fastify-mail/*.mts`,
    );
    await run('node fastify-mail/app.test.mts');

    const app = run('PORT=0 node fastify-mail/main.mts');
    const url = `${await nextOutput(app.child)}/signups`;
    const sent = nextOutput(app.child);
    await fetch(url, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: '{"email":"ada@example.com"}',
    });
    assert.equal(await sent, 'sent to ada@example.com');

    app.child.kill();
    await app;
  },

  outbox: () => checkOutbox(project),
  'guide-next': () => checkNextGuide(project),
  'guide-nestjs': () => checkNestGuide(project),
  'guide-express': () => checkServerGuide(project, 'express'),
  'guide-fastify': () => checkServerGuide(project, 'fastify'),
  'guide-serverless': () => checkServerlessGuide(project),
  'guide-webhooks': () => checkWebhookGuide(project),

  async python() {
    const keys = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    const publicKey = keys.publicKey.export({ type: 'spki', format: 'pem' });
    const issued = await fetchWith({ token: workerToken }, `${managers[0]}/v1/certificates`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ kind: 'worker', name: 'python', publicKey }),
    });
    const { certificate, chain } = (await issued.json()) as ResponseOf<'issueCertificate'>;
    write(
      'python.pem',
      [keys.privateKey.export({ type: 'pkcs8', format: 'pem' }), certificate, ...chain].join('\n'),
    );

    const worker = run(
      'QUORATE_TOKEN= QUORATE_CA=ca.pem QUORATE_CERTIFICATE=python.pem python3 python-worker/worker.py python',
    );
    await Promise.race([worker, usePythonWorker()]);
  },
};

async function usePythonWorker(): Promise<void> {
  const { id } = await client.submit('sleep', 3600);
  assert.equal(await client.run('add', [1, 2]), 3);
  assert.equal(await client.run('add', Array(2000).fill(1)), 2000);
  assert.equal(await client.run('add', new Uint8Array(5000).fill(2)), 10_000);
  await assert.rejects(client.run('add', 'text', { maxAttempts: 1 }), /TypeError/);
  await assert.rejects(client.run('sleep', 3600, { maxAttempts: 1, timeout: 50 }), {
    code: 'timedOut',
  });

  // An attempt survives a new leader.
  await cluster.kill(cluster.managers.get(1)!);
  await cluster.startManager(1).ready;
  assert.equal(await client.run('add', [3, 4]), 7);

  await client.cancel(id);
  assert.deepEqual(
    (await client.waitFor(id)).attempts.map(({ outcome }) => outcome),
    ['cancelled'],
  );
}

try {
  rmSync(PROJECT, { recursive: true, force: true });
  mkdirSync(PROJECT);
  write('package.json', '{"private":true}');
  write('ca.pem', (await client.ca.get()).certificates.join('\n'));

  const { stdout: packed } = await run('npm pack --ignore-scripts --silent $ROOT');
  await run(`mv ${packed.trim()} quorate.tgz`);
  await run(`${INSTALL} --ignore-scripts ./quorate.tgz`);
  for (const folder of [
    join(ROOT, 'test/compatibility/frameworks/apps'),
    join(PROJECT, 'node_modules/quorate-cluster/examples'),
  ])
    cpSync(folder, PROJECT, { recursive: true });

  for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(CHECKS)) {
    const startedAt = performance.now();
    try {
      await (CHECKS[name] ?? assert.fail(`no such check; use one of: ${Object.keys(CHECKS)}`))();
      console.log(`ok ${name} (${((performance.now() - startedAt) / 1000).toFixed(1)} s)`);
    } catch (error) {
      const { message, stdout = '' } = error as Error & { stdout?: string };
      console.log(`not ok ${name}\n${message}\n${stdout}`);
      process.exitCode = 1;
    }
    for (const child of children.splice(0)) child.kill('SIGKILL');
  }
} finally {
  await cluster.close();
  rmSync(OUTSIDE, { recursive: true, force: true });
  // After a failure the project stays, for a look at it.
  if (!process.exitCode) rmSync(PROJECT, { recursive: true, force: true });
}
