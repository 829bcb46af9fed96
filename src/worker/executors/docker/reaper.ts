import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import type { Logger } from '../../../shared/logger.ts';

/** How long containers wait for their worker to restart. By then their tasks run elsewhere. */
const RESTART_S = 10;
/** The time between the stop signal and SIGKILL, as for the programs of a killed worker. */
const GRACE_S = 5;

/**
 * The reaper's program. It waits for the worker to exit, which closes stdin. Unless the worker
 * wrote a line first, the reaper then stops and removes all containers whose name ends with the
 * id of that worker process, `start`. A restarted worker saves the containers that it adopts by
 * renaming them. The steps are:
 *
 * 1. Give the worker `restartS` seconds to restart.
 * 2. List the containers. If the answer is not a list, ask Podman's own API (libpod).
 * 3. Rename each running container to NAME.interrupted.START, or to NAME.ignoring.START if it
 *    ignores its stop signal, so that a late worker can judge its exit code. `ps` shows the ignored
 *    signals as a hexadecimal mask, in which signal n is bit n - 1.
 * 4. Stop and delete the containers, and repeat from step 2 until none is left.
 *
 * The program is a string, because the package's files may be gone by the time it runs. It
 * therefore duplicates `ContainerCalls.ignoresStop`, the Podman fallback of `ContainerCalls.list`, and
 * the marks of stop-marks.ts.
 */
const SCRIPT = `
const [title, socketPath, start, restartS, graceS] = process.argv.slice(1);
process.title = title;
const load = process.getBuiltinModule;
const sleep = (seconds) => load('timers/promises').setTimeout(seconds * 1000);
const call = (method, path, api = '') => new Promise((resolve, reject) => {
  const signal = AbortSignal.timeout(60000);
  load('http').request({ socketPath, method, path: api + '/containers/' + path, agent: false, signal }, resolve)
    .on('error', reject).end();
}).then(load('stream/consumers').text);
const get = (path, api) => call('GET', path, api).then(JSON.parse);

// Whether the children of the container's init process all ignore its stop signal.
const ignoresStop = async (id) => {
  const { Config, HostConfig } = await get(id + '/json');
  const signal = String(Config.StopSignal || 'TERM').replace(/^SIG/, '');
  const bit = 1n << BigInt((load('os').constants.signals['SIG' + signal] ?? signal) - 1);
  const { Processes: all } = await get(id + '/top?ps_args=-eo+pid,ppid,ignored');
  const pids = all.map(([pid]) => pid);
  const roots = all.filter(([, parent]) => !pids.includes(parent)).map(([pid]) => pid);
  const children = all.filter(([, parent]) => roots.includes(parent));
  const ignores = ([, , mask]) => BigInt('0x' + mask) & bit;
  return HostConfig.Init && children.length > 0 && children.every(ignores);
};

// Calls by name fail if a restarted worker has renamed the container, which saves the container.
const remove = async ({ Id, Names, State }) => {
  const name = Names[0].replace('/', '');
  const ignores = !name.includes('.interrupted.') && (await ignoresStop(Id).catch(() => false));
  const marked = [name.split('.')[0], ignores ? 'ignoring' : 'interrupted', start].join('.');
  let isMarked = false;
  if (State === 'running') {
    const error = await call('POST', name + '/rename?name=' + marked);
    isMarked = error === '';
  }
  await call('POST', (isMarked ? Id : name) + '/stop?t=' + graceS);
  await call('DELETE', (isMarked ? marked : name) + '?force=1&v=1');
};

process.stdin.on('data', () => process.exit()).on('close', async () => {
  await sleep(restartS);
  const filters = encodeURIComponent(JSON.stringify({ name: ['[.]' + start + '$'] }));
  const path = 'json?all=1&filters=' + filters;
  for (let round = 0; round < 1000; round++) {
    const list = await get(path)
      .then((found) => (Array.isArray(found) ? found : get(path, '/v4.0.0/libpod')))
      .catch(() => null);
    if (Array.isArray(list)) {
      if (list.length === 0) return;
      await Promise.allSettled(list.map(remove));
    }
    await sleep(Array.isArray(list) ? 1 : Number(graceS) + 1);
  }
});`;

const SHELL = '/bin/sh';
/**
 * A shell does the waiting, because it needs less memory than Node.js. If an upgrade has moved the
 * Node.js binary in the meantime, the shell falls back on `node` from the PATH. `$0` is the
 * binary, and `$@` its arguments. `read` succeeds only if the worker has called `close`.
 */
const WAIT = 'read -r line && exit; [ -x "$0" ] && exec "$0" "$@"; exec node "$@"';

/** Removes the containers of a worker that was killed and does not restart. */
export class ContainerReaper {
  readonly #child: ChildProcess;

  constructor(
    socket: string,
    start: string,
    logger: Logger,
    { restartS = RESTART_S, graceS = GRACE_S } = {},
  ) {
    const title = `quorate-container-reaper ${socket}`;
    const args = ['-e', SCRIPT, title, resolve(socket), start, String(restartS), String(graceS)];
    const options: SpawnOptions = {
      // The reaper gets its own session, so that Ctrl-C in the worker's terminal does not end it.
      detached: true,
      stdio: ['pipe', 'ignore', 'ignore'],
      // A deployment may remove the worker's directory, and the modules that it preloads.
      cwd: '/',
      env: { ...process.env, NODE_OPTIONS: '' },
    };

    this.#child = existsSync(SHELL)
      ? spawn(SHELL, ['-c', WAIT, process.execPath, ...args], options)
      : spawn(process.execPath, args, options);
    this.#child.on('error', ({ message }) =>
      logger.log(
        'warn',
        'no process can be started to guard containers: if this worker is killed and does not restart, its containers keep running',
        {
          reason: message,
        },
      ),
    );

    const { stdin } = this.#child;
    stdin?.on('error', () => {});
    this.#child.unref();
    (stdin as { unref?(): void } | null)?.unref?.();
  }

  /** Ends the reaper. Call it when no container is left. */
  close(): void {
    this.#child.stdin?.end('bye\n');
  }
}
