/**
 * Worker services are in the middle of a rollout during every step of an upgrade, while jobs keep
 * coming. The previous release has founded the cluster, and has created them.
 *
 * A new instance takes jobs at once, but fails its health check until the test creates a file. So
 * the test decides how long a rollout lasts.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import { UPDATE_ROWS } from '../../../src/model/options/service.ts';
import { cli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { BUILDS, toMain } from './machine.ts';
import { repeat } from './workload.ts';

t.setTimeout(0);

const [OLD, NEW] = [toMain(BUILDS.old), toMain(BUILDS.new)];
const MANAGERS = [1, 2, 3];
/** The exit code of `quorate verify` if a manager has sent no digest. */
const NO_VERDICT = 3;
/** Each service has one handler of the same name. `lagging` never gets the SDK of this build. */
const SERVICES = ['current', 'lagging'];

interface Version {
  readonly number: number;
  /** The command line of the build that runs the handlers. */
  readonly sdk: string;
  /** Whether the handler of `lagging` throws. */
  readonly isBroken?: boolean;
}

type Site = Awaited<ReturnType<typeof foundCluster>>;

async function foundCluster(t: Test) {
  const folder = temporary(t);
  const installed = { onManagers: OLD, onNode: OLD };
  const { local: cluster, client } = await TestCluster.start(t, {
    workers: [],
    mainOf: (name) => (name.startsWith('manager') ? installed.onManagers : installed.onNode),
  });

  /** Runs the command line of the managers' release. */
  const run = (...args: string[]) =>
    cli(t, args, { main: installed.onManagers, managers: cluster.addresses });
  const succeed = async (...args: string[]): Promise<void> => {
    const { code, stdout, stderr } = await run(...args);
    if (code !== 0) throw new Error(`${args.join(' ')} exits with ${code}: ${stdout}${stderr}`);
  };

  const changeManagers = async (main: string): Promise<void> => {
    installed.onManagers = main;
    const leader = await cluster.leader();
    for (const id of [...MANAGERS.filter((id) => id !== leader), leader]) {
      await succeed('managers', 'ok-to-stop', `m${id}`, '--wait', '5m');
      await cluster.stopOne(cluster.managers.get(id) as Child);
      await cluster.startManager(id).ready;

      // Until the leader has heard from the restarted manager, `verify` cannot give a verdict.
      await waitFor('a verdict of verify', async () => {
        cluster.assertNobodyDied();
        return (await run('verify')).code !== NO_VERDICT;
      });
      await succeed('verify');
    }
  };

  const changeNode = async (main: string): Promise<void> => {
    installed.onNode = main;
    const worker = cluster.workers.get('w1');
    if (worker !== undefined) await cluster.stopOne(worker);
    await cluster.startWorker('w1', ['--slots', '10', '--exec-user', `${process.getuid?.()}`])
      .ready;
  };

  await changeNode(OLD);
  return { folder, cluster, client, run, succeed, changeManagers, changeNode };
}

/** Returns the path of the application's file. The handlers return the number of their version. */
function writeVersion({ folder, cluster }: Site, { number, sdk, isBroken }: Version): string {
  const toService = (name: string) => {
    const handlers = join(folder, `${name}-${number}.mjs`);
    const throws = isBroken && name === 'lagging';
    writeFileSync(
      handlers,
      `import { appendFileSync } from 'node:fs';
      export default { ${name}(_, { taskId }) {
        ${throws ? "throw new TypeError('a slip of the pen');" : ''}
        appendFileSync('${folder}/effects', taskId + '\\n');
        return ${number};
      } };`,
    );

    const main = name === 'lagging' && sdk === NEW ? OLD : sdk;
    const access = ['--managers', cluster.addresses.join(), ...cluster.tlsArgs('worker')];
    return {
      command: [process.execPath, main, 'worker', '--handlers', handlers, ...access],
      healthCheck: { run: ['test', '-e', join(folder, `healthy-${number}`)] },
      update: {
        minHealthyTime: isBroken ? '10s' : '1s',
        healthyDeadline: '20m',
        progressDeadline: '30m',
      },
    };
  };

  const file = join(folder, `${number}.yaml`);
  const services = Object.fromEntries(SERVICES.map((name) => [name, toService(name)]));
  writeFileSync(file, JSON.stringify({ name: 'jobs', services }));
  return file;
}

const makeHealthy = ({ folder }: Site, { number }: Version): void =>
  writeFileSync(join(folder, `healthy-${number}`), '');

function deploy(site: Site, version: Version) {
  makeHealthy(site, version);
  return site.run('apply', writeVersion(site, version));
}

async function listInstances({ client }: Site) {
  const services = await Promise.all(SERVICES.map((name) => client.services.get(`jobs.${name}`)));
  return services.flatMap(({ instances }) => instances.map(({ id, version }) => ({ id, version })));
}

/** Waits until each service has one instance, and checks which code those instances run. */
async function expectVersion(t: Test, site: Site, number: number): Promise<void> {
  await waitFor(
    'the other instances to end',
    async () => (await listInstances(site)).length === SERVICES.length,
  );
  for (const name of SERVICES)
    t.equal(await site.client.run(name, null), number, `${name} runs version ${number}`);
}

/** Keeps the rollout of a version in progress during `event`. One `apply` waits all that time. */
async function rollOutDuring(t: Test, site: Site, version: Version, event: () => Promise<void>) {
  const countWorkers = async (): Promise<number> =>
    (await site.client.nodes.list()).filter(({ id, state }) => id !== 'w1' && state === 'ready')
      .length;
  const applying = site.run('apply', writeVersion(site, version));
  await waitFor(
    'the new workers to register',
    async () => (await countWorkers()) === 2 * SERVICES.length,
  );
  const before = await listInstances(site);

  await event();
  t.same(await listInstances(site), before, 'the old and the new instances are still running');

  makeHealthy(site, version);
  const { code, stderr } = await applying;
  t.comment(stderr);
  t.equal(code, 0, `apply has followed the rollout of version ${version.number} to its end`);
  await expectVersion(t, site, version.number);
  const started = before.filter((instance) => instance.version === version.number);
  t.same(await listInstances(site), started, 'the new instances did not have to start again');
}

/** Submits jobs until the returned function is called, which then judges those jobs. */
function startJobs(t: Test, { client, folder }: Site) {
  const ids: string[] = [];
  const stop = repeat(t, 400, async () => {
    for (const name of SERVICES) ids.push((await client.submit(name, null)).id);
  });

  return async (): Promise<void> => {
    t.same((await stop()).errors, [], 'no submit has failed');
    const failed = [];
    for (const id of ids) {
      const { state, result } = await client.waitFor(id, { timeout: '2m' });
      if (state !== 'succeeded') failed.push(result?.error);
    }
    t.same(failed.slice(0, 5), [], `${failed.length} of ${ids.length} jobs have failed`);

    const effects = readFileSync(join(folder, 'effects'), 'utf8').split('\n');
    const hasRunOnce = (id: string) => effects.filter((line) => line === id).length === 1;
    t.same(ids.filter((id) => !hasRunOnce(id)).slice(0, 5), [], 'each job has run once');
  };
}

async function checkRollouts(t: Test): Promise<void> {
  const site = await foundCluster(t);
  const { succeed, changeManagers, changeNode } = site;
  t.match(await deploy(site, { number: 1, sdk: OLD }), { code: 0 });
  const judgeJobs = startJobs(t, site);

  t.match(await deploy(site, { number: 2, sdk: OLD }), { code: 0 });

  await rollOutDuring(t, site, { number: 3, sdk: OLD }, async () => {
    for (const main of [NEW, OLD, NEW]) await changeManagers(main);
  });
  await changeNode(NEW);
  for (const name of SERVICES) await site.client.services.waitFor(`jobs.${name}`);
  await expectVersion(t, site, 3);

  await rollOutDuring(t, site, { number: 4, sdk: NEW }, () => changeManagers(NEW));

  const startedAt = performance.now();
  const { code, stderr } = await deploy(site, { number: 5, sdk: NEW, isBroken: true });
  t.comment(stderr);
  t.match(
    { code, stderr },
    { code: 1, stderr: /a slip of the pen/ },
    'the first deploy after the upgrade is protected by probation',
  );
  t.ok(
    performance.now() - startedAt > UPDATE_ROWS.warmUp.default,
    'the broken version had time to warm up',
  );
  await expectVersion(t, site, 4);

  await judgeJobs();
  await succeed('verify');
  site.cluster.assertNobodyDied();
}

t.test('rollouts continue through an upgrade', { timeout: 0 }, checkRollouts);
