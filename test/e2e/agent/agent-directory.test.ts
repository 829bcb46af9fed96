/** An agent's data directory: its volumes, Git, and a full disk. */
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import { join } from 'node:path';
import { getAgentFolder, isServing } from '../../../src/agent/files.ts';
import { type AgentOptions, startAgent } from '../../../src/agent/index.ts';
import { findVolumesDir } from '../../../src/agent/volumes-dir.ts';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import type { HandlerContext } from '../../../src/worker/index.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { enterMountNamespace } from '../../support/e2e/mounts.ts';
import { Terminal } from '../../support/e2e/pages.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';
import type { Commands } from './joining-app.ts';

const mayMount = spawnSync('unshare', ['--mount', 'true']).status === 0;
// This runs the file again with private mounts, and sets DISKS_IN to a folder for mount points.
if (mayMount) enterMountNamespace(import.meta.filename);
const MOUNTS = { skip: !mayMount && 'needs the right to mount a file system (root on Linux)' };

t.setTimeout(600_000);

const handlers = {
  append(text: string, { volumes }: HandlerContext): string {
    const file = join(volumes['notes'] as string, 'file');
    fs.appendFileSync(file, text);
    return fs.readFileSync(file, 'utf8');
  },
};

/** Starts an agent. Its `append` adds text to a file in a volume, and returns the whole file. */
async function start(t: Test, dataDir: string, options: Partial<AgentOptions> = {}) {
  const signal = AbortSignal.timeout(WAIT_MS);
  const agent = await startAgent({
    dataDir,
    name: 'a',
    logger: silentLogger,
    signal,
    ...options,
    handlers,
  });
  t.teardown(() => agent.close());
  const append = (text: string) =>
    agent.client.run('append', text, { volumes: [{ name: 'notes' }] });
  return { ...agent, append };
}

/** Mounts a file system on a new directory, and returns the directory. */
function mount(name: string, ...args: string[]): string {
  const directory = join(process.env['DISKS_IN'] as string, name);
  fs.mkdirSync(directory);
  execFileSync('mount', [...args, directory]);
  return directory;
}

t.test('Git takes nothing from a data directory or from its volumes', async (t) => {
  const terminal = new Terminal(t);
  const project = temporary(t);
  const dataDir = join(project, 'data');
  fs.mkdirSync(dataDir);
  for (const name of ['.gitkeep', '.DS_Store', '.gitignore'])
    fs.writeFileSync(join(dataDir, name), '');

  const agent = await start(t, dataDir);
  t.same(fs.readdirSync(project), ['data'], 'without volumes, nothing lies beside it');
  await agent.append('a');

  await terminal.run('quorate init --data-dir prepared', project);
  await terminal.run('git init --quiet', project);
  t.equal(await terminal.run('git add --dry-run .', project), "add 'data/.gitkeep'\n");
});

t.test('volumes leave the data directory, and outlive it', async (t) => {
  const terminal = new Terminal(t);
  const at = (name: string): string => join(fs.realpathSync(terminal.home), name);
  const restore = (flags: string) =>
    terminal.run(`quorate restore backup --take-over --name a ${flags} 2>&1`);
  const appendOnce = async (text: string): Promise<unknown> => {
    const agent = await start(t, at('data'));
    await terminal.run('quorate resume --managers data');
    return agent.append(text).finally(() => agent.close());
  };

  // Inside the data directory, volumes may only be in the folder `volumes`.
  await t.rejects(start(t, at('data'), { worker: { volumes: at('data/mine') } }), {
    code: 'invalidConfig',
  });

  const first = await start(t, at('data'), { worker: { volumes: at('data/volumes') } });
  await first.append('a');
  await terminal.run('quorate backup backup --managers data');
  await t.rejects(restore('--data-dir data --replace'), /clusterRunning|storageLocked/);
  await first.close();

  // A restore elsewhere says how to move the volumes. A restore in place keeps them.
  t.match(
    await restore('--data-dir other'),
    new RegExp(`mv ${at('data/volumes')} ${at('other-volumes')}`),
  );
  await t.rejects(restore('--data-dir data'), /restore --replace/);
  t.match(
    await terminal.run('quorate restore backup --take-over --replace --data-dir data'),
    /quorate agent --data-dir \S+ --name a /,
  );
  t.equal(await appendOnce('b'), 'ab');

  // By now the volumes are outside the data directory, so they survive its deletion.
  fs.rmSync(at('data'), { recursive: true });
  await restore('--data-dir data');
  t.equal(await appendOnce('c'), 'abc');
});

t.test('volumes stay on the disk of the data directory', MOUNTS, async (t) => {
  const disk = mount('only disk', '-t', 'tmpfs', 'quorate');
  fs.mkdirSync(join(disk, 'data'));
  const link = join(temporary(t), 'link');
  fs.symlinkSync(join(disk, 'data'), link);
  t.equal(findVolumesDir(link), join(disk, 'data-volumes'));

  // The data directory is a mount point here, so the volumes stay inside it.
  const bound = mount('only disk/bound', '--bind', join(disk, 'data'));
  t.equal(findVolumesDir(bound), join(bound, 'volumes'));

  const terminal = new Terminal(t);
  const agent = await start(t, bound);
  await agent.append('a');
  await agent.close();

  await terminal.run(`quorate backup backup --data-dir '${bound}'`);
  await terminal.run(`quorate restore backup --take-over --replace --name a --data-dir '${bound}'`);

  const restored = await start(t, bound);
  await terminal.run(`quorate resume --managers '${bound}'`);
  t.equal(await restored.append('b'), 'ab');
  t.same(fs.readdirSync(disk).sort(), ['bound', 'data']);
});

/**
 * Starts joining-app.ts in its own namespaces, as in a container. Inside, `dataDir` is mounted at
 * `options.dataDir`.
 */
async function startContained(t: Test, dataDir: string, options: AgentOptions) {
  fs.mkdirSync(options.dataDir, { recursive: true });
  const child = spawn(
    'unshare',
    [
      ...['--mount', '--pid', '--mount-proc', '--kill-child'],
      ...['sh', '-c', 'mount --bind "$0" "$1" && shift && exec "$@"', dataDir, options.dataDir],
      ...[process.execPath, join(import.meta.dirname, 'joining-app.ts')],
      JSON.stringify({ name: 'a', ...options }),
    ],
    { stdio: ['ignore', 'ignore', 'inherit', 'ipc'] },
  );
  t.teardown(() => child.kill('SIGKILL'));
  await once(child, 'message');

  /** Calls one of the commands of joining-app.ts, and returns the reply. */
  const ask = async (name: keyof Commands) => child.send(name) && (await once(child, 'message'))[0];
  t.same(await ask('node'), { value: 'a' });
  return { child, ask };
}

t.test('a directory works at a second path, from another container', MOUNTS, async (t) => {
  const terminal = new Terminal(t);
  const [dataDir, backupTo] = [join(terminal.home, 'data'), temporary(t)];
  fs.mkdirSync(dataDir);
  const manager = { backupEvery: '1s', backupTo };
  const first = await startContained(t, dataDir, { dataDir: temporary(t), manager });

  t.match(await terminal.run('quorate status'), /leader/);
  t.match(await terminal.run('quorate run --managers ./data --handler echo --input 42'), /42/);

  // An agent outside the container joins, and takes over when the first agent closes.
  const joined = await start(t, dataDir);
  t.equal(await joined.append('a'), 'a');

  await first.ask('close');
  const backups = fs.readdirSync(backupTo);
  t.equal(await joined.append('b'), 'ab');
  await waitFor('a backup after the takeover', () =>
    fs.readdirSync(backupTo).some((name) => !backups.includes(name)),
  );
  await joined.close();

  const alone = await start(t, dataDir);
  t.equal(await alone.append('c'), 'abc');
  t.equal(findVolumesDir(dataDir), join(fs.realpathSync(dataDir), 'volumes'));
});

t.test('the port of an agent in another container must belong to its user', MOUNTS, async (t) => {
  const dataDir = temporary(t);
  const listen = `127.0.0.1:${await freePort(new Set(), null)}`;
  const { child } = await startContained(t, dataDir, { dataDir: temporary(t), listen });
  t.equal(isServing(dataDir), true);

  // 65534 is the user nobody.
  fs.chownSync(getAgentFolder(dataDir), 65_534, 65_534);
  t.equal(isServing(dataDir), false);
  fs.chownSync(getAgentFolder(dataDir), 0, 0);

  child.kill('SIGKILL');
  await waitFor('the end of the agent', () => !isServing(dataDir));
});

// Not tmpfs, where a new directory needs no space.
t.test(
  'an agent starts on a full ext4, and works when there is space again',
  { skip: MOUNTS.skip || (spawnSync('losetup', ['--find']).status !== 0 && 'needs a loop device') },
  async (t) => {
    const image = join(temporary(t), 'image');
    execFileSync('mkfs.ext4', ['-q', '-m', '0', '-b', '4096', image, '300M']);
    const disk = mount('full', '-o', 'loop', image);
    const dataDir = join(disk, 'data');

    const first = await start(t, dataDir);
    await first.append('a');
    // The reserve is a file that the manager keeps, so that it can free space on a full disk.
    await waitFor('the reserve', () => fs.existsSync(join(dataDir, 'reserve')));
    await first.close();

    // Fill the disk until not even a directory fits.
    const other = join(disk, 'other');
    spawnSync('fallocate', ['--length', '300M', other]);
    t.throws(
      () => {
        for (let count = 0; ; count++) fs.mkdirSync(`${other}-${count}`);
      },
      { code: 'ENOSPC' },
    );

    const agent = await start(t, dataDir);
    t.equal((await agent.client.volumes.list()).length, 1);
    fs.rmSync(other);
    t.equal(await waitFor('a task', () => agent.append('b').catch(() => null)), 'ab');
  },
);
