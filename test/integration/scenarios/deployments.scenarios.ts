/** Releases of a whole application, with schedules, migrations and crashes (releases.ts). */
import type { Manifest, ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { type Program, Releases } from './releases.ts';
import { type Figures, range, type Scenario } from './scenario.ts';

const NO_LOADS = 'the workers are fake, and the loads do not change them';
const MIGRATES = { beforeRollout: { command: ['migrate'] } };
const SCHEDULE_WAITS = 'the schedule changes only when the release has succeeded';
const WORKERS_WAIT = 'the new workers wait for the migration, so they never see the old schema';

function play(program: (shop: Releases) => Promise<Figures>) {
  return {
    hasOwnCluster: true,
    under: { oneSlot: NO_LOADS, backlog: NO_LOADS, rateLimit: NO_LOADS },
    run: async ({ root }) => program(await Releases.open(root)),
  } satisfies Omit<Scenario, 'name' | 'max'>;
}

/** Two replicas with default update settings. */
const runs = (command: string, fields: ServiceDefinition = {}): ServiceDefinition => ({
  command: command.split(' '),
  replicas: 2,
  ...fields,
});

const release = (number: number, services: Manifest['services'] = {}): Manifest => ({
  services: { web: runs(`web${number}`), worker: runs(`worker${number}`), ...services },
});

const exitsAfter = (seconds: number, exitCode: number): Program => ({
  exit: (age) => age >= seconds && exitCode,
});

/** The second release changes the schedule's task. Its web servers take longer than its workers. */
function changeSchedule(handler: string, web2: Program = {}) {
  return play(async (shop) => {
    const runSeconds: number[] = [];
    const report = () => runSeconds.push(shop.second) > 0;
    shop.programs = {
      web2,
      worker1: { handlers: { report } },
      worker2: { handlers: { [handler]: report } },
    };
    const file = (number: number, name: string): Manifest => ({
      ...release(number, { web: runs(`web${number}`, { replicas: 4 }) }),
      schedules: {
        report: {
          every: '5s',
          overlap: 'skip',
          task: { run: { type: 'handler', name, input: number } },
        },
      },
    });

    await shop.deploy(file(1, 'report'));
    await shop.elapse(10);
    const failedDeploys = await shop.deploy(file(2, handler));
    await shop.elapse(60);

    const gaps = runSeconds.map((at, index) => (runSeconds[index + 1] ?? shop.second) - at);
    const isStopped = (gaps.at(-1) ?? Number.POSITIVE_INFINITY) > 10;
    return {
      failedDeploys,
      stoppedSchedules: Number(isStopped),
      longestGapSeconds: Math.max(...gaps),
    };
  });
}

/** Deploys a migration. If the cluster advises `dependsOn` for the workers, the user adds that. */
async function migrateBeside(shop: Releases, worker: ServiceDefinition): Promise<Figures> {
  const file = (fields = {}) =>
    release(2, { web: runs('web2', { ...MIGRATES, ...fields }), worker });
  const hasAdvice = async () =>
    (await shop.listServices()).some(({ blocked }) =>
      /shop\.worker.*dependsOn/.test(blocked ?? ''),
    );
  const hasEnded = async () => !(await shop.isDeploying());

  await shop.apply(file());
  let deploySeconds = await shop.until(async () => (await hasEnded()) || (await hasAdvice()));

  const needsEdit = await hasAdvice();
  if (needsEdit) {
    await shop.apply(file({ dependsOn: ['worker'] }));
    deploySeconds += await shop.until(hasEnded);
  }
  return { deploySeconds, edits: Number(needsEdit), hanging: Number(await shop.isDeploying()) };
}

/** The migration needs a lock that the old workers hold. */
function migrateUnderLock(worker: ServiceDefinition) {
  return play(async (shop) => {
    shop.programs = { migrate: { exit: () => !shop.isRunning('worker1') && 0 } };
    await shop.deploy(release(1));
    return migrateBeside(shop, runs('worker2', worker));
  });
}

/** The second release adds a database, to which its migration connects after ten seconds. */
function addDatabase(fields: ServiceDefinition) {
  return play(async (shop) => {
    shop.programs = {
      migrate: { exit: (age) => age >= 10 && Number(!shop.isRunning('postgres')) },
    };
    const file = (more = {}) =>
      release(2, {
        db: runs('postgres', { replicas: 1, volumes: [{ name: 'data' }] }),
        web: runs('web2', { ...MIGRATES, ...fields, ...more }),
      });

    await shop.deploy(release(1));
    let failedDeploys = await shop.deploy(file());
    const hasAdvice = /shop\.db.*dependsOn/.test((await shop.findError()) ?? '');
    if (hasAdvice) failedDeploys += await shop.deploy(file({ dependsOn: ['db'] }));
    return { failedDeploys, missingDatabases: Number(!shop.isRunning('postgres')) };
  });
}

/** The web server's own rollout takes 10 s, and that of the workers 90 s. */
const withSlowWorkers = (number: number, web: ServiceDefinition = {}): Manifest =>
  release(number, {
    web: runs(`web${number}`, { replicas: 1, ...web }),
    worker: runs(`worker${number}`, { update: { minHealthyTime: '45s' } }),
  });

async function deployWebServer(shop: Releases, web2: Program): Promise<number> {
  shop.programs = { web2 };
  await shop.deploy(withSlowWorkers(1));
  return shop.deploy(withSlowWorkers(2));
}

export const scenarios: Scenario[] = [
  {
    name: 'deployment: the handler of a schedule is renamed',
    max: { longestGapSeconds: 50 },
    worse: { before: { longestGapSeconds: 5 }, why: SCHEDULE_WAITS },
    ...changeSchedule('sendReport'),
  },
  {
    name: 'deployment: a bad release renames the handler of a schedule',
    max: { failedDeploys: 1, longestGapSeconds: 50 },
    worse: { before: { longestGapSeconds: 5 }, why: SCHEDULE_WAITS },
    ...changeSchedule('sendReport', exitsAfter(25, 1)),
  },
  {
    name: 'deployment: the input of a schedule is changed',
    max: { longestGapSeconds: 6 },
    ...changeSchedule('report'),
  },
  {
    name: 'deployment: a migration needs a lock of the old workers',
    max: { deploySeconds: 110, edits: 1 },
    worse: { before: { deploySeconds: 42, edits: 0 }, why: WORKERS_WAIT },
    ...migrateUnderLock({}),
  },
  {
    name: 'deployment: a migration waits for a job of a new handler',
    max: { deploySeconds: 90, edits: 1 },
    worse: { before: { deploySeconds: 24, edits: 0 }, why: WORKERS_WAIT },
    ...play(async (shop) => {
      let jobs = 0;
      shop.programs = {
        worker2: { handlers: { backfill: () => ++jobs > 0 } },
        migrate: { exit: () => jobs > 0 && 0 },
      };

      await shop.deploy(release(1));
      await shop.submit('backfill');
      return migrateBeside(shop, runs('worker2'));
    }),
  },
  {
    name: 'deployment: the workers are scaled to 0 for a migration',
    max: { deploySeconds: 25 },
    ...migrateUnderLock({ replicas: 0 }),
  },
  {
    name: 'deployment: workers with dependsOn are scaled to 0 for a migration',
    max: { deploySeconds: 25 },
    ...migrateUnderLock({ replicas: 0, dependsOn: ['web'] }),
  },
  {
    name: 'deployment: a database is added with dependsOn',
    max: {},
    ...addDatabase({ dependsOn: ['db'] }),
  },
  {
    name: 'deployment: a database is added without dependsOn',
    max: { failedDeploys: 1 },
    worse: {
      before: { failedDeploys: 0 },
      why: 'Quorate does not guess what a migration needs. The error asks for dependsOn',
    },
    ...addDatabase({}),
  },
  {
    name: 'deployment: the first release has a database without dependsOn',
    max: {},
    ...play(async (shop) => {
      shop.programs = { migrate: { exit: () => shop.isRunning('postgres') && 0 } };
      const services = { db: runs('postgres', { replicas: 1 }), web: runs('web1', MIGRATES) };
      return { failedDeploys: await shop.deploy(release(1, services)) };
    }),
  },
  {
    name: 'deployment: a worker with a volume is added beside a migration',
    max: {},
    ...play(async (shop) => {
      shop.programs = { migrate: exitsAfter(10, 0) };
      const indexer = runs('indexer', { replicas: 1, volumes: [{ name: 'index' }] });
      await shop.deploy(release(1));
      await shop.apply(release(2, { web: runs('web2', MIGRATES), indexer }));

      await shop.elapse(5);
      const startsOnOldSchema = Number(shop.isRunning('indexer'));
      return { startsOnOldSchema, failedDeploys: await shop.finishDeploy() };
    }),
  },
  {
    name: 'deployment: the new web server crashes every 25 s',
    max: {},
    ...play(async (shop) => ({
      acceptedBadReleases: 1 - (await deployWebServer(shop, exitsAfter(25, 1))),
    })),
  },
  {
    name: 'deployment: the web server has been crashing every 25 s since an earlier release',
    max: {},
    ...play(async (shop) => {
      shop.programs = { web1: exitsAfter(25, 1), web2: exitsAfter(25, 1) };
      await shop.deploy(withSlowWorkers(1));
      await shop.elapse(45);
      return { failedDeploys: await shop.deploy(withSlowWorkers(2)) };
    }),
  },
  {
    name: 'deployment: the new web server recycles itself every 25 s',
    max: {},
    ...play(async (shop) => ({ failedDeploys: await deployWebServer(shop, exitsAfter(25, 0)) })),
  },
  {
    name: 'deployment: the new web server loses its node twice',
    max: {},
    ...play(async (shop) => {
      const { cluster } = shop;
      await shop.deploy(withSlowWorkers(1));
      await cluster.join('w2', 'b');
      const constraints = [{ label: 'zone', operator: 'in' as const, values: ['b'] }];
      await shop.apply(withSlowWorkers(2, { constraints }));

      for (const number of [2, 3]) {
        await shop.elapse(25);
        cluster.kill(`w${number}`);
        await cluster.join(`w${number + 1}`, 'b');
      }
      return { failedDeploys: await shop.finishDeploy() };
    }),
  },
  {
    name: 'deployment: the web server of the first release crashes every 25 s',
    max: {},
    ...play(async (shop) => {
      shop.programs = { web1: exitsAfter(25, 1) };
      return { failedDeploys: await shop.deploy(withSlowWorkers(1, { replicas: 2 })) };
    }),
  },
  {
    name: 'deployment: a rollback restores a web server that crashes every 25 s',
    max: {},
    ...play(async (shop) => {
      await shop.deploy(withSlowWorkers(1));
      await shop.deploy(withSlowWorkers(2));
      shop.programs = { web1: exitsAfter(25, 1) };

      await shop.cluster.call('rollbackApplication', { params: { id: 'shop' }, body: {} });
      return { failedDeploys: await shop.finishDeploy() };
    }),
  },
  {
    name: 'deployment: the new web servers crash while the database is being replaced',
    max: {},
    ...play(async (shop) => {
      const file = (number: number, command: string) =>
        release(number, {
          db: runs(command, { replicas: 1, volumes: [{ name: 'data' }] }),
        });
      await shop.deploy(file(1, 'postgres'));

      // The program `slow` stays in the state `starting`, like a database that is recovering.
      await shop.apply(file(2, 'slow'));
      await shop.elapse(30);
      const { cluster } = shop;
      for (const { id } of (await cluster.get('shop.web')).instances) await cluster.crash(id);
      await shop.elapse(5);
      for (const { id } of (await cluster.get('shop.db')).instances)
        await cluster.setHealth(id, 'healthy');
      return { failedDeploys: await shop.finishDeploy() };
    }),
  },
  {
    name: 'deployment: the new web servers crash together with an unchanged database',
    max: {},
    ...play(async (shop) => {
      const file = (number: number) =>
        release(number, {
          db: runs('postgres', { replicas: 1, volumes: [{ name: 'data' }] }),
          worker: runs(`worker${number}`, { update: { minHealthyTime: '45s' } }),
        });
      await shop.deploy(file(1));
      await shop.apply(file(2));
      await shop.elapse(40);

      const { cluster } = shop;
      await cluster.crashInstanceOf('shop.db');
      for (const { id } of (await cluster.get('shop.web')).instances) await cluster.crash(id);
      return { failedDeploys: await shop.finishDeploy() };
    }),
  },
  {
    name: 'deployment: a service is rolled back while its broken version is being fixed',
    max: {},
    ...play(async (shop) => {
      const mailer = (works: boolean): Program => ({ handlers: { mail: () => works } });
      shop.programs = { stable: mailer(true), broken: mailer(false), fix: mailer(true) };
      const file = (program: string) => ({ services: { worker: runs(program, { replicas: 4 }) } });

      await shop.deploy(file('stable'));
      await shop.apply(file('broken'));
      await shop.elapse(15);
      await shop.apply(file('fix'));
      await shop.elapse(2);
      await shop.cluster.rollback('shop.worker');
      await shop.finishDeploy();

      for (const _ of range(20)) await shop.submit('mail');
      await shop.elapse(30);
      const { tasks } = await shop.cluster.call('listTasks', { query: { state: 'failed' } });
      return { failedJobs: tasks.length };
    }),
  },
];
