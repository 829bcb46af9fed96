/** The reaper is a process that outlives its worker. Here it talks to a fake Docker engine. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from '../../../../support/exact-tap.ts';

const MODULE = new URL('../../../../../src/worker/executors/docker/reaper.ts', import.meta.url);

t.test(
  'the containers of a killed worker are removed without any program on the PATH',
  async (t) => {
    const folder = mkdtempSync(join(tmpdir(), 'quorate-'));
    const socket = join(folder, 'engine');
    const calls: string[] = [];
    const container = { Id: 'a', Names: ['/quorate-1.killed'], State: 'running' };

    // The first listing fails, and the second finds a container. The seventh call is the last.
    const engine = createServer(({ method, url = '' }, response) => {
      calls.push(`${method} ${decodeURIComponent(url)}`);
      if (calls.length === 1) return void response.destroy();
      if (calls.length === 2) response.end(JSON.stringify([container]));
      else response.end(method === 'GET' ? '[]' : '');
      if (calls.length === 7) engine.close();
    }).listen(socket);
    t.teardown(() => {
      engine.close();
      rmSync(folder, { recursive: true });
    });

    // The script acts as two workers: one closes properly, and the other is killed. NODE_OPTIONS
    // would break a reaper that inherited it.
    const script = `
    const { ContainerReaper } = await import('${MODULE}');
    process.env.NODE_OPTIONS = '--require=/absent';
    const start = (id) => new ContainerReaper('${socket}', id, console, { restartS: 0, graceS: 0 });
    start('closed').close();
    start('killed');
    setImmediate(() => process.kill(process.pid, 'SIGKILL'));`;
    spawn(process.execPath, ['--input-type=module', '-e', script], { env: { PATH: folder } });
    await once(engine, 'close');

    const list = 'GET /containers/json?all=1&filters={"name":["[.]killed$"]}';
    const removal = [
      'GET /containers/a/json',
      'POST /containers/quorate-1.killed/rename?name=quorate-1.interrupted.killed',
      'POST /containers/a/stop?t=0',
      'DELETE /containers/quorate-1.interrupted.killed?force=1&v=1',
    ];
    t.same(calls, [list, list, ...removal, list]);
  },
);
