/** What a program in the sandbox of a restore can reach. Each probe is first shown to work outside. */
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { refuseRecreatedPaths } from '../../../../src/worker/backups/isolation.ts';
import { openSandbox } from '../../../../src/worker/backups/sandbox.ts';
import { temporary } from '../../../support/e2e/cluster.ts';
import t from '../../../support/exact-tap.ts';

const skip =
  spawnSync('unshare', ['--mount', '--net', 'true']).status !== 0 &&
  'this test needs root on Linux';

/**
 * Runs a command. `prefix` is the result of `sandbox.enter`, or empty to run outside the sandbox.
 */
function succeeds(prefix: readonly string[], ...argv: string[]): boolean {
  const [program = '', ...args] = [...prefix, ...argv];
  return spawnSync(program, args).status === 0;
}

t.test(
  'the old directory cannot be used or created again, and stays in its place',
  { skip },
  async (t) => {
    const folder = temporary(t);
    const [disk, old] = [join(folder, "the disk's data"), join(folder, 'data')];
    mkdirSync(disk);
    symlinkSync(disk, old);
    writeFileSync(join(old, 'db'), 'rows');
    const sandbox = await openSandbox({ hiddenPaths: [old], isOffline: false, seal: null });
    t.teardown(sandbox.close);

    const write = ['sh', '-c', 'mkdir -p "$0" && echo dump > "$0/db"'];
    t.ok(succeeds(sandbox.enter(folder), ...write, join(folder, 'new')));
    for (const path of [old, disk]) t.notOk(succeeds(sandbox.enter(folder), ...write, path));
    t.equal(readFileSync(join(old, 'db'), 'utf8'), 'rows');
  },
);

t.test(
  'a sealed sandbox reaches no port, socket file or file of the machine',
  { skip },
  async (t) => {
    const folder = temporary(t);
    const pathOf = (name: string): string => join(folder, name);
    for (const name of ['mount', 'new', 'scratch', 'live']) mkdirSync(pathOf(name));
    const [tcp, unix] = [
      createServer().listen(0, '127.0.0.1'),
      createServer().listen(pathOf('socket')),
    ];
    t.teardown(() => void [tcp.close(), unix.close()]);
    await once(tcp, 'listening');

    const seal = { mountPoint: pathOf('mount'), writablePaths: [pathOf('new')] };
    const sandbox = await openSandbox({ hiddenPaths: [], isOffline: true, seal });
    t.teardown(sandbox.close);
    const inside = sandbox.enter(pathOf('scratch'));

    const { port } = tcp.address() as AddressInfo;
    for (const target of [`INET->new("127.0.0.1:${port}")`, `UNIX->new("${pathOf('socket')}")`]) {
      const connect = ['perl', '-MIO::Socket', '-e', `IO::Socket::${target} or exit 1`];
      t.same([succeeds([], ...connect), succeeds(inside, ...connect)], [true, false], target);
    }

    // All writes succeed inside, but only the writable path and the scratch directory are the real
    // ones.
    const names = ['new', 'scratch', 'live'];
    t.ok(succeeds(inside, 'touch', ...names.map((name) => pathOf(`${name}/file`))));
    t.same(
      names.map((name) => readdirSync(pathOf(name))),
      [['file'], ['file'], []],
    );
  },
);

t.test(
  'a sealed sandbox has devices even if its worker may not create any',
  { skip },
  async (t) => {
    const module = new URL('../../../../src/worker/backups/sandbox.ts', import.meta.url);
    const worker = `
    import { execFileSync } from 'node:child_process';
    import { openSandbox } from '${module}';
    const [, mountPoint, scratch] = process.argv;
    const seal = { mountPoint, writablePaths: [] };
    const sandbox = await openSandbox({ hiddenPaths: [], isOffline: true, seal });
    const [program, ...args] = sandbox.enter(scratch);
    console.log(execFileSync(program, [...args, 'head', '-c', '5', '/dev/urandom']).length);
    sandbox.close();`;
    const node = [
      process.execPath,
      '--input-type=module',
      '-e',
      worker,
      temporary(t),
      temporary(t),
    ];

    const result = spawnSync('setpriv', ['--bounding-set=-mknod', '--inh-caps=-mknod', ...node], {
      encoding: 'utf8',
      env: { PATH: process.env['PATH'] },
    });

    t.match(result, { stdout: '5\n', stderr: '' });
  },
);

t.test('a load fails if it has created the directory of a lost volume again', async (t) => {
  const folder = temporary(t);
  const create = async (name: string): Promise<void> => {
    mkdirSync(join(folder, name, 'data'), { recursive: true });
  };
  /**
   * Acts as the command that loads a dump, during a restore of the volumes `present` and `lost`.
   */
  const loadInto = (name: string) =>
    refuseRecreatedPaths(folder, ['present', 'lost'], () => create(name));
  await create('present');

  await t.resolves(loadInto('.restore-1-lost'));
  await t.rejects(loadInto('lost'), { message: /has created .*lost\/data/ });
});
