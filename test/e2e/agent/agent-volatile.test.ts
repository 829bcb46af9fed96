/** In production, an agent creates no cluster that the next deploy would lose. */
import { spawnSync } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  statfsSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { readIntent } from '../../../src/manager/bootstrap/enter-cluster.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { cli, environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

t.setTimeout(600_000);

/** Uses the bundled package, whose bundler must leave NODE_ENV alone. */
const APPLICATION = `
  import { startAgent } from 'quorate-cluster/agent';
  try {
    await (await startAgent({ dataDir: process.argv[1], name: 'a' })).close();
    console.log('started');
  } catch (error) {
    console.log(error.code, error.message);
  }`;
const NODE_ARGS = ['--input-type=module', '-e', APPLICATION];

const start = (directory: string, env: NodeJS.ProcessEnv): string =>
  spawnSync(process.execPath, [...NODE_ARGS, directory], {
    cwd: packageRoot(),
    env: { ...process.env, ...env },
    encoding: 'utf8',
  }).stdout;

const TMPFS = 0x01021994;
const hasTmpfs = existsSync('/dev/shm') && statfsSync('/dev/shm').type === TMPFS;

t.test('on tmpfs', { skip: !hasTmpfs && 'needs /dev/shm' }, async (t) => {
  const memory = mkdtempSync('/dev/shm/quorate-');
  t.teardown(() => rmSync(memory, { recursive: true, force: true }));
  const production = { NODE_ENV: 'production' };

  const link = join(temporary(t), 'link');
  symlinkSync(memory, link);
  const directory = join(link, 'data');
  t.match(start(directory, production), /^invalidConfig .*tmpfs.*QUORATE_VOLATILE=1/);
  t.match(start(directory, { ...production, QUORATE_VOLATILE: '0' }), /^invalidConfig/);
  t.match(
    await cli(t, ['agent', '--allow', 'handlers', '--data-dir', directory], { env: production }),
    {
      code: 2,
      stderr: /tmpfs/,
    },
  );

  t.equal(start(directory, { ...production, QUORATE_VOLATILE: '1' }), 'started\n');
  t.equal(start(directory, production), 'started\n', 'an existing cluster keeps starting');
  t.equal(start(join(memory, 'other'), { NODE_ENV: 'test' }), 'started\n');
});

t.test('in a container', { skip: PrivateEngine.missing() ?? false }, async (t) => {
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const shared = ['/usr', '/lib', '/lib64', process.execPath, packageRoot()].filter(existsSync);
  const start = (directory: string, ...flags: string[]): string =>
    engine.docker(
      ...['run', '--rm', '--env', 'NODE_ENV=production', '--workdir', packageRoot(), ...flags],
      ...shared.flatMap((path) => ['--volume', `${path}:${path}:ro`]),
      ...[IMAGE, process.execPath, ...NODE_ARGS, directory],
    );

  t.match(start('/srv/data'), /^invalidConfig .*container's own layer/);
  t.match(start('/srv/data', '--volume', 'other:/srv/dat'), /own layer/, 'a mistyped mount');
  t.equal(start('/srv/data', '--env', 'QUORATE_VOLATILE=1'), 'started');
  t.equal(start('/srv/data', '--volume', 'jobs:/srv/data'), 'started');
  t.equal(start('/srv/data/jobs', '--volume', `${temporary(t)}:/srv`), 'started');

  t.match(start('/srv/data/jobs', '--volume', '/srv/data'), /^invalidConfig .*anonymous volume/);
  const mountFromHost = (path: string): string => {
    const folder = join(temporary(t), path);
    mkdirSync(folder, { recursive: true });
    return start('/srv/data', '--volume', `${folder}:/srv/data`);
  };
  t.match(mountFromHost('pods/1/volumes/kubernetes.io~empty-dir/data'), /on an emptyDir/);
  // The nodes of kind, and Docker in Docker, keep their lasting volumes in an anonymous volume.
  t.equal(mountFromHost(`volumes/${'a'.repeat(64)}/_data/volumes/jobs/_data`), 'started');
});

/** Makes every directory of a process look as if it were on this type of file system. */
function onFileSystem(t: Test, type: number): Record<string, string> {
  const preload = join(temporary(t), 'statfs.cjs');
  const source = `
    const fs = require('node:fs');
    const { statfsSync } = fs;
    fs.statfsSync = (path) => ({ ...statfsSync(path), type: ${type} });`;
  writeFileSync(preload, source);
  // The thread of an agent's manager does not inherit an --import.
  return { NODE_OPTIONS: `--require ${preload}` };
}

const NFS = 0x6969;
const ON_LINUX = { skip: process.platform !== 'linux' && 'needs Linux' };

t.test('on NFS or SMB', ON_LINUX, async (t) => {
  const nfs = onFileSystem(t, NFS);
  const directory = join(temporary(t), 'data');

  for (const smb of [0x517b, 0xff534d42, 0xfe534d42])
    t.match(await cli(t, ['init', '--data-dir', directory], { env: onFileSystem(t, smb) }), {
      code: 2,
      stderr: /is on SMB.*QUORATE_VOLATILE=1/,
    });
  t.match(start(directory, nfs), /^invalidConfig .*is on NFS/);
  t.equal(readIntent(directory), null, 'a refused agent has not prepared its directory');
  t.equal(start(directory, { ...nfs, QUORATE_VOLATILE: '1' }), 'started\n');
  t.equal(start(directory, nfs), 'started\n', 'an existing cluster keeps starting');

  const prepared = join(temporary(t), 'data');
  await cli(t, ['init', '--data-dir', prepared]);
  t.match(await cli(t, ['manager', '--data-dir', prepared], { env: nfs }), {
    code: 2,
    stderr: /is on NFS/,
  });
});

t.test('join and restore on NFS', ON_LINUX, async (t) => {
  const refusal = { code: 2, stderr: /is on NFS/ };
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const [address = ''] = cluster.local.addresses;
  const access = environmentFor([address]);
  const env = { ...access, ...onFileSystem(t, NFS) };
  const backup = join(temporary(t), 'backup');
  t.match(await cluster.cli('backup', backup), { code: 0 });

  const empty = ['--data-dir', temporary(t)];
  t.match(await cli(t, ['join', address, ...empty], { env }), refusal);
  t.match(await cli(t, ['restore', backup, ...empty], { env }), refusal);
  t.match(await cli(t, ['join', address, ...empty], { env: access }), { code: 0 });
  t.match(await cli(t, ['manager', '--tls', ...empty], { env }), refusal);

  const directory = temporary(t);
  const used = ['--data-dir', directory];
  t.match(await cli(t, ['restore', backup, ...used]), { code: 0 });
  const files = readdirSync(directory);
  t.match(await cli(t, ['join', address, '--rejoin', ...used], { env }), refusal);
  t.match(await cli(t, ['restore', backup, '--replace', '--yes', ...used], { env }), refusal);
  t.same(readdirSync(directory), files, 'the data is not moved aside');
});
