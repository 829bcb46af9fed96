/**
 * Which node a worker gets if several workers ask for the same name. Each process is sdk-worker.ts,
 * which asks for `images-1` and keeps its identity in a state folder.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { fetchWith } from '../../support/e2e/http.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

interface Program {
  readonly child: ChildProcess;
  readonly ended: Promise<{ readonly code: number | null; readonly signal: NodeJS.Signals | null }>;
  stderr(): string;
}

function start(t: Test, managers: readonly string[], state: string): Program {
  const child = spawn(
    process.execPath,
    [join(import.meta.dirname, '../../support/e2e/sdk-worker.ts')],
    {
      stdio: ['ignore', 'ignore', 'pipe'],
      env: { ...process.env, ...environmentFor(managers), QUORATE_DATA_DIR: state },
    },
  );
  let output = '';
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    output += text;
  });
  t.teardown(() => child.kill('SIGKILL'));
  return {
    child,
    stderr: () => output,
    ended: new Promise((resolve) =>
      child.once('exit', (code, signal) => resolve({ code, signal })),
    ),
  };
}

t.test(
  'copies of a worker get separate nodes; a restarted worker keeps its node; a stopped worker removes it',
  async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
    const { client, local } = cluster;
    const state = temporary(t);
    const listReadyNodes = async (): Promise<string[]> =>
      (await client.nodes.list())
        .filter((node) => node.state === 'ready')
        .map(({ id }) => id)
        .sort();
    const waitForNodes = (...ids: string[]): Promise<unknown> =>
      waitFor(
        `the nodes ${ids.join(', ')}`,
        async () => (await listReadyNodes()).join() === ids.join(),
      );

    const first = start(t, local.addresses, state);
    await waitForNodes('images-1');
    const second = start(t, local.addresses, state);
    await waitForNodes('images-1', 'images-1-2');
    t.match(second.stderr(), /another worker named images-1 runs on this machine/);
    const { session } = await client.nodes.get('images-1');

    // Another machine: the name is the same, the state folder is not.
    const elsewhere = start(t, local.addresses, temporary(t));
    const third = await waitFor('a third node', async () =>
      (await listReadyNodes()).find((id) => /^images-1-[0-9a-f]{8}$/.test(id)),
    );
    t.equal(
      (await client.nodes.get('images-1')).session,
      session,
      'the first worker was left alone',
    );
    await waitFor('a log line under the new name', () =>
      elsewhere.stderr().includes(`"nodeId":"${third}"`),
    );
    elsewhere.child.kill('SIGKILL');

    // A restarted worker gets its old node, with a higher session number.
    first.child.kill('SIGKILL');
    await first.ended;
    const again = start(t, local.addresses, state);
    await waitFor(
      'images-1 to come back',
      async () => (await client.nodes.get('images-1')).session > session,
    );

    const file = join(temporary(t), 'end');
    const ids: string[] = [];
    // Submit one task after another until both workers are busy, because an idle worker would stop
    // at once. The tasks run until `file` exists.
    await waitFor('a running task on both nodes', async () => {
      const tasks = await Promise.all(ids.map((id) => client.getTask(id)));
      if (tasks.some(({ state }) => state !== 'running')) return false;
      if (new Set(tasks.map(({ nodeId }) => nodeId)).size === 2) return true;
      const { id } = await client.submit({
        run: { type: 'handler', name: 'untilThere', input: { file } },
        maxAttempts: 1,
      });
      ids.push(id);
      return false;
    });

    for (const { child } of [again, second]) child.kill('SIGTERM');
    await waitFor('both to stop accepting tasks', async () =>
      (await Promise.all(['images-1', 'images-1-2'].map((id) => client.nodes.get(id)))).every(
        (node) => node.capacity.slots === 0,
      ),
    );
    writeFileSync(file, '');

    for (const program of [again, second])
      t.same(await program.ended, { code: null, signal: 'SIGTERM' }, program.stderr());
    for (const id of ids)
      t.match(
        await client.getTask(id),
        { state: 'succeeded', attempt: 1 },
        `${id} was allowed to finish`,
      );
    t.same(
      (await client.nodes.list()).map(({ id }) => id).filter((id) => id !== third),
      [],
      'a worker that stopped cleanly leaves no node behind',
    );
  },
);

t.test('a worker that finds no manager says so', async (t) => {
  const program = start(t, ['http://127.0.0.1:1'], temporary(t));
  await waitFor(
    'a message on stderr',
    () => /ECONNREFUSED.*no connection to a leader/.test(program.stderr()),
    program.stderr,
  );
  program.child.kill('SIGTERM');
  t.same(await program.ended, { code: null, signal: 'SIGTERM' });
});

t.test(
  'a worker whose node is taken over reports it, and its program exits with an error code',
  async (t) => {
    const { client, local } = await TestCluster.start(t, { managers: 1, workers: [] });
    const program = start(t, local.addresses, temporary(t));
    await waitFor('its node', async () => (await client.nodes.list()).length === 1, program.stderr);

    // Register without an identity, as a worker in another language would.
    const body = JSON.stringify({
      id: 'images-1',
      capacity: { cpuMillis: 0, memoryMiB: 0, slots: 1 },
      incarnation: 'another',
      held: [],
    });
    const response = await fetchWith(local.credentials, `${local.addresses[0]}/v1/nodes`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body,
    });
    t.equal(response.status, 200);

    t.same(await program.ended, { code: 1, signal: null });
    t.match(program.stderr(), /node images-1 was taken over by another worker/);
  },
);
