/**
 * A file must not let a role do what the direct call with the same effect would refuse. Each field
 * of a manifest has a case here, and a new field without a case does not compile.
 */
import { ROLES, type Role } from '../../../../src/model/access/credentials.ts';
import { allows } from '../../../../src/model/access/permissions.ts';
import type { VolumeDefinition } from '../../../../src/protocol/backups/volume-schemas.ts';
import { type RouteName, routes } from '../../../../src/protocol/routes.ts';
import type { Manifest } from '../../../../src/protocol/schemas/services.ts';
import t from '../../../support/exact-tap.ts';
import { handler, program } from '../../../support/manager/two-teams.ts';
import { callerOf, ServiceCluster } from '../../../support/services/service-cluster.ts';

type Backup = Exclude<VolumeDefinition['backup'], false | undefined>;

interface Case {
  /** The route with the same effect. */
  readonly route: RouteName;
  /** Set if that route needs a higher role for this effect than for others. */
  readonly role?: Role;
  /** What is added to the file that an admin has applied. */
  readonly change: Manifest;
  readonly query?: object;
  /** Set if an admin has applied this file instead. */
  readonly before?: Manifest;
}

const run = handler('work');
const VOLUME_USE = { volumes: [{ name: 'data' }] };
/** The role `submit` may apply this file again, because it has no service and no program. */
const FILE: Manifest = { name: 'shop', schedules: { report: { every: '1d', task: { run } } } };
const withTask = (task: object): Manifest => ({
  schedules: { report: { every: '1d', task: { run, ...task } } },
});

const DUMP = { dump: ['dump'], restore: ['load'] };
const withBackup = (backup: Backup | false): Manifest => ({
  services: { db: { command: ['serve'], ...VOLUME_USE } },
  volumes: { data: { backup } },
});
const changeBackup = (route: RouteName, backup: Backup | false): Case => ({
  route,
  before: withBackup(DUMP),
  change: withBackup(backup),
});

const BACKUP_CASES: Record<keyof Backup, Case> = {
  keep: changeBackup('deleteBackup', { ...DUMP, keep: { daily: 1 } }),
  every: changeBackup('backUpVolume', { ...DUMP, every: '1m' }),
  mayShrink: changeBackup('backUpVolume', { ...DUMP, mayShrink: true }),
  idleTimeout: changeBackup('backUpVolume', { ...DUMP, idleTimeout: '2h' }),
  live: changeBackup('backUpVolume', { live: true }),
  dump: changeBackup('createExec', { ...DUMP, dump: ['other'] }),
  restore: changeBackup('createExec', { ...DUMP, restore: ['other'] }),
  ready: changeBackup('createExec', { ...DUMP, ready: ['other'] }),
  service: changeBackup('createExec', { ...DUMP, dump: ['other'], service: 'db' }),
};

const WEB = { services: { web: { command: ['serve'] } } };
const LOGIN = { 'registry.example': { username: 'ci', password: { secret: 'KEY' } } };

const CASES: Record<keyof Manifest, readonly Case[]> = {
  name: [
    { route: 'removeService', before: WEB, change: {}, query: { prune: 'true' } },
    { route: 'removeSchedule', change: { schedules: {} }, query: { prune: 'true' } },
  ],
  singleNode: [{ route: 'moveVolume', before: WEB, change: { singleNode: true, ...WEB } }],
  secrets: [
    {
      route: 'setSecrets',
      change: { secrets: ['KEY'], ...withTask({ run: program('env'), secrets: ['KEY'] }) },
    },
  ],
  registries: [{ route: 'setSecrets', change: { secrets: ['KEY'], registries: LOGIN } }],
  services: [{ route: 'scaleService', change: WEB }],
  volumes: [...Object.values(BACKUP_CASES), changeBackup('deleteBackup', false)],
  queues: [{ route: 'upsertQueue', change: { queues: { work: { concurrency: 1 } } } }],
  schedules: [
    { route: 'upsertSchedule', change: withTask({ priority: 1 }) },
    { route: 'upsertSchedule', role: 'execute', change: withTask({ run: program('true') }) },
    {
      route: 'upsertSchedule',
      role: 'execute',
      before: withTask({ run: program('true') }),
      change: {},
    },
  ],
};

const cluster = await ServiceCluster.withWorkers(1);
let applications = 0;

/** Whether the file is accepted, and changes something without being overruled. */
async function takesEffect(role: Role, { before, change, query }: Case): Promise<boolean> {
  const name = `shop${++applications}`;
  await cluster.call('setSecrets', { body: { application: name, values: { KEY: 'made-up' } } });
  await cluster.call('apply', { body: { ...FILE, ...before, name } });

  const plan = async (file: Manifest, context: object): Promise<string> => {
    const input = { body: { ...FILE, ...file, name }, query: { ...query, dryRun: 'true' } };
    const { changes } = await cluster.call('apply', input, context);
    const effects = changes.filter(({ action }) => action !== 'none');
    return JSON.stringify(effects.map(({ id, action, fields }) => [id, action, fields]));
  };

  try {
    // Even the unchanged file may have a change, such as a volume that has yet to be created.
    return (await plan(change, callerOf(role))) !== (await plan(before ?? {}, callerOf('admin')));
  } catch (error) {
    if ((error as { code?: string }).code === 'permissionDenied') return false;
    throw error;
  }
}

for (const [field, cases] of Object.entries(CASES))
  t.test(`the field ${field} needs the role of the direct call`, async (t) => {
    for (const each of cases) {
      const neededRole = each.role ?? routes[each.route].role;
      for (const role of ROLES.filter((role) => allows(role, routes.apply.role))) {
        const message = `${role}: ${JSON.stringify(each.change)}`;
        t.equal(await takesEffect(role, each), allows(role, neededRole), message);
      }
    }
  });
