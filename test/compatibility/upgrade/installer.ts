/**
 * The previous release's `quorate cluster apply` creates a cluster on machines with systemd. That
 * cluster then goes up, back and up again, while sagas keep coming, and tasks with dates and bytes
 * wait. After each change, its machines run a sweep.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type Bed, runInBed } from '../../e2e/installer/bed.ts';
import { type Entry, writeClusterFile } from '../../e2e/installer/package.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { beginFamily, endFamily } from './families.ts';
import {
  BUILDS,
  importSdk,
  type Release,
  readReleaseNumber,
  toMain,
  toOtherRelease,
} from './machine.ts';
import { SagaWorkload } from './saga-workload.ts';
import { SweepJob } from './sweep-job.ts';
import { ValueWorkload } from './value-workload.ts';
import { repeat } from './workload.ts';

/** The release of the command on the user's computer, and the release that the command installs. */
const CHANGES = [
  ['old', 'new'],
  ['new', 'old'],
  ['new', 'new'],
] as const;

const copyModule = (file: string): string => `cat > /srv/shop/${file} <<'END'
${readFileSync(join(import.meta.dirname, file), 'utf8')}
END`;

const PREPARE = `#!/bin/sh -e
mkdir -p /srv/shop
install -m 666 /dev/null /srv/saga-effects
install -m 666 /dev/null /srv/value-effects
ln -s /opt/quorate/current/node_modules/quorate /srv/shop/quorate
echo '{ "type": "module" }' > /srv/shop/package.json
${copyModule('saga-handlers.ts')}
${copyModule('value-handlers.ts')}
cat > /srv/shop/handlers.ts <<'END'
import sagaHandlers from './saga-handlers.ts';
import valueHandlers from './value-handlers.ts';
export default { ...sagaHandlers, ...valueHandlers };
END
`;

/** Uses npm itself, because the name and the list of files differ between the releases. */
async function pack(bed: Bed, release: Release): Promise<string> {
  const flags = ['--ignore-scripts', '--offline', '--loglevel=error'];
  const { code, stdout, stderr } = await bed.run('npm', ['pack', BUILDS[release], ...flags]);
  if (code !== 0) throw new Error(`npm pack has failed: ${stderr}`);
  return `./${stdout.trim()}`;
}

/**
 * If a package has other dependencies than the command that installs it, that command runs `npm install`.
 * The bed has no internet, so this npm takes them from the build that has the same list.
 */
function replaceNpm(bed: Bed): void {
  const script = `#!${process.execPath}
const listDependencies = (folder) => JSON.stringify(require(folder + '/package.json').dependencies);
const builds = ${JSON.stringify(Object.values(BUILDS))};
const build = builds.find((each) => listDependencies(each) === listDependencies(process.cwd()));
require('node:fs').symlinkSync(build + '/node_modules', 'node_modules');
`;
  const folder = join(bed.home, 'bin');
  mkdirSync(folder);
  writeFileSync(join(folder, 'npm'), script, { mode: 0o755 });
  bed.env['PATH'] = `${folder}:${bed.env['PATH']}`;
}

await runInBed(async (bed) => {
  const roles = { a1: 'agent', a2: 'agent', m3: 'manager', w4: 'worker' } as const;
  const entries: Entry[] = await Promise.all(
    Object.entries(roles).map(async ([name, role]) => ({ machine: await bed.add(name), role })),
  );
  const machines = entries.map(({ machine }) => machine);
  const nodes = ['a1', 'a2', 'w4'];
  const runEverywhere = (script: string) => Promise.all(machines.map((each) => each.run(script)));

  writeFileSync(join(bed.home, 'prepare.sh'), PREPARE);
  const packages = { old: await pack(bed, 'old'), new: await pack(bed, 'new') };
  replaceNpm(bed);
  const settings = { handlers: '/srv/shop/handlers.ts', slots: 20, drainTimeout: '1s' };

  /** `command` is the release on the user's computer. */
  async function run(command: Release, ...args: string[]) {
    const result = await bed.run(process.execPath, [toMain(BUILDS[command]), ...args]);
    console.log(`${result.stdout}${result.stderr}`.replace(/^/gm, '# '));
    return result;
  }
  function apply(command: Release, release: Release, ...flags: string[]) {
    writeClusterFile(
      bed,
      { package: packages[release], prepare: './prepare.sh', settings },
      entries,
    );
    return run(command, 'cluster', 'apply', 'cluster.yaml', ...flags);
  }
  const UNCHANGED = { code: 0, stdout: containing('nothing to change') };

  await t.test('the old command creates the cluster, and the new command accepts it', async (t) => {
    t.match(await apply('old', 'old', '--create'), { code: 0 });
    t.match(await apply('new', 'old'), UNCHANGED);
  });

  const login = JSON.parse(readFileSync(join(bed.home, '.config/quorate/contexts.json'), 'utf8'));
  const access = {
    managers: machines.slice(0, 3).map(({ address }) => `https://${address}:7101`),
    token: login.contexts[login.current].token,
  };
  const connect = async (release: Release) => new (await importSdk(release)).QuorateClient(access);
  const client = await connect('old');

  // Each saga stays on one node, so the order of its effects is that of one machine's file.
  const readEffects = (file: string) =>
    machines
      .map(({ pid }) => readFileSync(`/proc/${pid}/root/srv/${file}`, 'utf8'))
      .map((text) => text.slice(0, text.lastIndexOf('\n') + 1))
      .join('');
  const sagas = new SagaWorkload(client, () => readEffects('saga-effects'));
  const values = new ValueWorkload(client, () => readEffects('value-effects'));

  await t.test('the cluster goes up, back and up again', async (t) => {
    const stopLoad = repeat(t, 1000, () => Promise.all(nodes.map((node) => sagas.addLoad(node))));

    for (const [command, release] of CHANGES) {
      await Promise.all(nodes.map((node) => sagas.begin(toOtherRelease(release), node)));
      await values.begin(toOtherRelease(release));
      const family = await beginFamily(sagas, { parent: 'w4' });
      t.match(await apply(command, release), { code: 0, stderr: '' });
      for (const version of await runEverywhere('quorate --version'))
        t.match(version, containing(readReleaseNumber(release)));
      await sagas.resume(t);
      await endFamily(t, sagas, family);
      await values.advance(t, release);

      const sweep = new SweepJob(dirname(bed.home), `sweep-${command}-${release}`);
      t.match(await run(command, 'run', ...sweep.toArgs(...sweep.toOutputFlags())), { code: 0 });
      sweep.checkOutput(t);

      t.match(await apply(release, release), UNCHANGED);
      t.match(await run(release, 'verify'), { code: 0 });
    }

    // The old client must read what the new client has written.
    values.client = await connect('new');
    await values.begin('new');
    await values.client.close();
    values.client = client;
    await values.advance(t, 'new');
    await values.finish(t);

    const { count, errors } = await stopLoad();
    t.same(errors.slice(0, 10), [], `${errors.length} of ${count} rounds of submits have failed`);
    await sagas.judgeLoad(t);
  });

  await t.test('the nodes have kept their names, and nothing has crashed', async (t) => {
    const found = (await client.nodes.list()).map(({ id, state, crashes }) => [id, state, crashes]);
    t.same(
      found,
      nodes.map((id) => [id, 'ready', undefined]),
    );
    for (const restarts of await runEverywhere("systemctl show 'quorate-*' -p NRestarts --value"))
      t.equal(restarts, '0\n');
  });
  await client.close();
});
