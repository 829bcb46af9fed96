/** `startAgent` under the tools that start an application again while it still runs. */
import assert from 'node:assert/strict';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startAgent } from '../../../src/agent/index.ts';
import { freePorts } from '../../support/processes.ts';
import { type Project, until } from './project.ts';

/** Runs a server that reads PORT, while `use` sends it requests. */
async function withServer(
  { run }: Project,
  command: string,
  use: (get: (path: string) => Promise<string>) => Promise<void>,
): Promise<void> {
  const [port] = await freePorts(1);
  const server = run(`HOSTNAME=127.0.0.1 PORT=${port} AGENT_DIR=$OUTSIDE/next-agent ${command}`);
  const get = async (path: string) => (await fetch(`http://127.0.0.1:${port}/${path}`)).text();
  try {
    await Promise.race([
      server,
      until(command, () =>
        get('run').then(
          () => true,
          () => false,
        ),
      ),
    ]);
    await use(get);
  } finally {
    server.child.kill();
    await server.catch(() => {});
  }
}

const NEXT_DEV = 'next dev next-agent --hostname 127.0.0.1';

export async function checkNextDev(project: Project): Promise<void> {
  const file = join(project.folder, 'next-agent/agent.js');
  await withServer(project, NEXT_DEV, async (get) => {
    const callAll = async () => {
      const texts = await Promise.all(['run', 'other', 'run', 'other'].map(get));
      for (const text of texts) assert.match(text, /^version \d$/);
      return texts;
    };
    await callAll();

    for (const version of ['version 2', 'version 3', 'version 4']) {
      writeFileSync(file, readFileSync(file, 'utf8').replace(/version \d/, version));
      await until(version, async () => (await callAll()).every((text) => text === version));
      for (let round = 0; round < 10; round++)
        assert.deepEqual(new Set(await callAll()), new Set([version]));
    }
  });

  await withServer(project, `BUNDLE_AGENT=1 ${NEXT_DEV}`, async (get) =>
    assert.match(await get('run'), /^invalidConfig: .*serverExternalPackages/),
  );
}

/** A standalone build has only the files that Next.js has found by reading the code. */
export async function checkNextStandalone(project: Project): Promise<void> {
  await project.run('next build next-agent');
  cpSync(join(project.folder, 'next-agent/.next/standalone'), join(project.outside, 'standalone'), {
    recursive: true,
    verbatimSymlinks: true,
  });
  const server = '$(find $OUTSIDE/standalone -path "*/next-agent/server.js")';
  await withServer(project, `node ${server}`, async (get) =>
    assert.match(await get('run'), /^version \d$/),
  );
}

export async function checkPm2({ outside, run }: Project, mode: 'fork' | 'cluster'): Promise<void> {
  const [dataDir, ledger] = [join(outside, `pm2-${mode}`), join(outside, `ledger-${mode}`)];
  const pm2 = (args: string) =>
    run(
      `PM2_DISABLE_VERSION_CHECK=true PM2_DISCRETE_MODE=true AGENT_DIR=${dataDir} LEDGER=${ledger} pm2 ${args}`,
    );
  const list = async (): Promise<{ pid: number; pm2_env: { restart_time: number } }[]> =>
    JSON.parse((await pm2('jlist')).stdout);
  const read = (prefix: string): string[] =>
    readFileSync(ledger, 'utf8')
      .split('\n')
      .filter((line) => line.startsWith(`${prefix} `));

  async function waitForWork(): Promise<void> {
    const before = read('ran').length;
    await until('work in every process', async () => {
      assert.deepEqual(read('error'), []);
      const pids = read('ran')
        .slice(before)
        .map((line) => Number(line.split(' ')[1]));
      return (await list()).every(({ pid }) => pids.filter((each) => each === pid).length >= 20);
    });
  }

  writeFileSync(ledger, '');
  try {
    if (mode === 'cluster') await pm2('start pm2-app.cjs --instances 3');
    else for (const name of ['web', 'jobs']) await pm2(`start pm2-app.cjs --name ${name}`);
    await waitForWork();

    await pm2('reload all');
    await waitForWork();

    // At least one of them has the manager when it is killed.
    for (const { pid } of await list()) {
      process.kill(pid, 'SIGKILL');
      await waitForWork();
    }

    await pm2('reload all');
    await waitForWork();
    for (const { pm2_env } of await list())
      assert.equal(pm2_env.restart_time, 3, 'none has crashed');
  } finally {
    await pm2('kill');
  }

  assert.deepEqual(read('error'), []);
  const { client, close } = await startAgent({
    dataDir,
    handlers: { echo: (value: unknown) => value },
  });
  try {
    for (const line of read('accepted'))
      assert.equal((await client.waitFor(line.split(' ')[2] as string)).state, 'succeeded');
  } finally {
    await close();
  }
}
