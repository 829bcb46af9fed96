/** Follows the section "Kubernetes" of docs/operations/setup.md under load. kubelet.ts runs it. */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { setTimeout as delay } from 'node:timers/promises';
import { KEY_PARAMETER, keyHeader } from '../../../src/protocol/dashboard-pages.ts';
import { routes } from '../../../src/protocol/routes.ts';
import { loginHeader } from '../../../src/protocol/token.ts';
import { packageRoot } from '../../support/package-root.ts';
import { must } from './engine.ts';
import { scriptsUnder } from './page.ts';

const TIMEOUT_S = 400;
const [install = '', update = '', grow = '', shrink = '', dashboard = '', ...others] =
  scriptsUnder('Kubernetes');
assert.deepEqual(others, [], 'the page has commands that this test does not run');

const report = (line: string) =>
  process.stdout.write(`${Math.round(process.uptime())} s: ${line}\n`);
const run = (line: string): string => must('timeout', [String(TIMEOUT_S), 'bash', '-ec', line]);
const quorate = (args: string): string => run(`kubectl exec quorate-0 -- quorate ${args}`);
const list = (args: string) =>
  quorate(`${args} --json`)
    .split('\n')
    .filter(Boolean)
    .flatMap((line) => JSON.parse(line));

function type(script: string): void {
  for (const line of script.split('\n')) {
    report(`$ ${line}`);
    run(line);
  }
}

async function eventually(what: string, check: () => void): Promise<void> {
  for (const deadline = process.uptime() + TIMEOUT_S; ; await delay(3000))
    try {
      check();
      return void report(what);
    } catch (error) {
      if (process.uptime() > deadline) throw error;
    }
}

const awaitVoters = (count: number): Promise<void> =>
  eventually(`${count} managers vote`, () =>
    assert.deepEqual(
      list('managers')
        .map(({ role }) => role)
        .sort(),
      [...Array(count - 1).fill('follower'), 'leader'],
    ),
  );

function assertNoCrash(): void {
  const counts = run("kubectl get pods -o 'jsonpath={..restartCount}'");
  assert.match(counts, /^[0 ]+$/, 'a container was restarted');
}

/** Starts a client in another namespace. The returned function ends it, and checks its tasks. */
function startLoad(): () => Promise<void> {
  const token = quorate('tokens create load --role admin').trim();
  run('kubectl -n default run client --image quorate:test --command -- sleep infinity');
  run('kubectl -n default wait --for=condition=ready --timeout=5m pod/client');
  const command = `node /usr/local/lib/load.mjs https://quorate.jobs.svc.cluster.local:7101 ${token}`;
  const child = spawn('kubectl', `-n default exec -i client -- ${command}`.split(' '), {
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  const output = text(child.stdout);

  return async () => {
    child.stdin.end();
    const count = Number(await output);
    assert.ok(count > 0, 'a submit or a task has failed');
    report(`all ${count} tasks have succeeded`);
  };
}

/** The leader changes, so the forwarded port leads to a follower at least once. */
async function checkDashboard(): Promise<void> {
  report(`$ ${dashboard}`);
  const { stdout } = spawn('bash', ['-ec', dashboard], { stdio: ['ignore', 'pipe', 'inherit'] });
  let address = '';
  for await (address of createInterface(stdout)) if (address.startsWith('http://')) break;
  stdout.resume();

  // The commands below block this process, so it would not notice that an idle connection has ended.
  const toHeaders = (authorization: string) => ({ authorization, connection: 'close' });
  const login = await fetch(new URL(routes.createLogin.path, address), {
    method: 'POST',
    headers: toHeaders(keyHeader(new URL(address).searchParams.get(KEY_PARAMETER) ?? '')),
  });
  const headers = toHeaders(loginHeader(JSON.parse(await login.text()).credential));

  for (const leader of ['quorate-1', 'quorate-2']) {
    quorate(`managers transfer ${leader}`);
    const get = async (path: string) => (await fetch(new URL(path, address), { headers })).text();
    assert.match(await get('/'), /<html/);
    assert.match(await get('/v1/nodes'), /quorate-worker-1/);
    assert.match(
      run('quorate status --managers localhost:7101 --token-file dashboard-token'),
      new RegExp(`${leader}.*leader`),
    );
  }
}

try {
  const manifest = readFileSync(join(packageRoot(), 'deploy/kubernetes/quorate.yaml'), 'utf8');
  writeFileSync('quorate.yaml', manifest.replace(/image:? quorate$/gm, '$&:test'));
  type(install);
  run('kubectl exec quorate-0 -- rm /data/admin-token');
  await awaitVoters(3);

  await eventually('two workers report the memory and CPU of their pods', () => {
    const usages = list('nodes').map(({ usage }) => usage);
    assert.equal(usages.length, 2);
    for (const { memoryMiB, totalMemoryMiB, totalCpuMillis } of usages) {
      assert.deepEqual([totalMemoryMiB, totalCpuMillis], [1024, 1000]);
      assert.ok(memoryMiB > 10 && memoryMiB < 512, `${memoryMiB} MiB are in use`);
    }
  });
  const endLoad = startLoad();

  quorate('submit --handler wait --input 45000 --id long --max-attempts 1');
  await eventually('a task of 45 s runs', () =>
    assert.equal(list('tasks long')[0].state, 'running'),
  );
  type(update);
  assert.equal(list('tasks long')[0].state, 'succeeded');

  // The second round shows that the names can be used again.
  for (const leader of ['quorate-4', 'quorate-0']) {
    type(grow);
    await awaitVoters(5);
    assertNoCrash();

    quorate(`managers transfer ${leader}`);
    type(shrink);
    await awaitVoters(3);
  }

  await checkDashboard();
  await endLoad();
  assertNoCrash();
} catch (error) {
  const describe = 'kubectl get pods; kubectl events | tail; kubectl logs --prefix --selector app';
  spawnSync('bash', ['-c', describe], { stdio: 'inherit' });
  throw error;
}
// The commands in the background end with the node.
process.exit(0);
