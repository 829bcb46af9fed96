/** examples/fastapi-stream, with real uvicorn and three managers. */

import { execFileSync, spawn } from 'node:child_process';
import { join } from 'node:path';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { needsPackages, PYTHON } from '../../support/python.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const FOLDER = join(packageRoot(), 'examples/fastapi-stream');
const PAGES = 200;
const WORDS = 100;

/** Returns what a page shows at the end of a stream of server-sent events. */
async function readPage(response: Response): Promise<string> {
  let text = '';
  for (const [, json = ''] of (await response.text()).matchAll(/^data: (.*)$/gm)) {
    const { type, value, state } = JSON.parse(json);
    if (type === 'reset') text = '';
    else text += type === 'chunk' ? value : state;
  }
  return text;
}

/** Prints the number of events in the first write, the next write, and whether the reader ends. */
const READ_AND_LEAVE = `import asyncio, server
from quorate.client import ChunkEvent

async def main():
    has_ended = asyncio.Event()
    async def stream(id):
        try:
            for word in "abc": yield ChunkEvent("step", word)
            await asyncio.Future()
        finally: has_ended.set()
    server.client.stream = stream

    writes = server.write_events("id")
    print((await writes.__anext__()).count("data: "))
    server.KEEP_ALIVE_SECONDS = 0
    print((await writes.__anext__()).strip())
    await writes.aclose()
    print(await asyncio.wait_for(has_ended.wait(), 60))

asyncio.run(main())`;

t.test(
  'a page gets few writes, and a comment in a silence',
  needsPackages('fastapi'),
  async (t) => {
    const env = { ...process.env, PYTHONPATH: join(packageRoot(), 'dist/python') };
    const output = execFileSync(PYTHON, ['-Bc', READ_AND_LEAVE], { cwd: FOLDER, env });
    t.equal(String(output), '3\n: keep-alive\nTrue\n');
  },
);

t.test(
  'one process serves 200 pages, through a failover',
  needsPackages('fastapi', 'uvicorn'),
  async (t) => {
    const { client, local } = await TestCluster.start(t, {
      workers: ['w1'],
      workerArgs: [
        '--handlers',
        join(FOLDER, 'tasks.py'),
        '--python',
        PYTHON,
        '--processes',
        '1',
        '--slots',
        `${PAGES}`,
      ],
    });
    const { token } = await client.tokens.create({ name: 'web', role: 'submit' });
    const leader = await local.leader();
    const managers = [...new Set([leader, ...local.managers.keys()])];

    const port = await freePort(new Set(), null);
    const server = spawn(
      PYTHON,
      ['-Bm', 'uvicorn', 'server:app', `--port=${port}`, '--log-level=error'],
      {
        cwd: FOLDER,
        stdio: ['ignore', 'ignore', 'inherit'],
        env: {
          ...process.env,
          PYTHONPATH: join(packageRoot(), 'dist/python'),
          QUORATE_MANAGERS: managers.map((id) => local.addressOf(id)).join(),
          QUORATE_TOKEN: token,
        },
      },
    );
    t.teardown(() => server.kill('SIGKILL'));

    const url = `http://127.0.0.1:${port}/answers`;
    const openPage = (id: string, user = 'ada') =>
      fetch(`${url}/${id}`, { headers: { cookie: `session=${user}` } });
    const ask = async (prompt: string): Promise<string> => {
      const headers = { cookie: 'session=ada', 'content-type': 'application/json' };
      const response = await fetch(url, {
        method: 'POST',
        headers,
        body: JSON.stringify({ prompt }),
      });
      return ((await response.json()) as { id: string }).id;
    };
    await waitFor('uvicorn', () =>
      fetch(url).then(
        () => true,
        () => false,
      ),
    );

    // While the cluster is paused, no page can end. If pages occupied threads, the submits would hang.
    await client.cluster.pause();
    const prompts = Array.from({ length: PAGES }, (_, page) =>
      Array.from({ length: WORDS }, (_, word) => `${page}.${word}`).join(' '),
    );
    const ids = await Promise.all(prompts.map(ask));
    const pages = (await Promise.all(ids.map((id) => openPage(id)))).map(readPage);

    const further = await ask('one more');
    t.equal((await client.getTask(further)).state, 'pending');
    t.equal((await openPage(further, 'eve')).status, 404);
    t.equal((await openPage('absent')).status, 404);

    await client.cluster.resume();
    for await (const event of client.stream(ids[0] as string)) {
      if (event.type === 'chunk' && event.value === '0.10 ') break;
    }
    process.kill(local.managers.get(leader)?.pid as number, 'SIGKILL');

    t.same(
      await Promise.all(pages),
      prompts.map((prompt) => `${prompt} succeeded`),
    );
  },
);
