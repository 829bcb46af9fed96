/**
 * The slips that must change nothing, for every call that deletes, cancels, pauses or deploys.
 * slips.test.ts plays them on a real cluster. test/unit/cli/slip-table.test.ts fails if a method or
 * a command has no row here and is not listed as harmless.
 */

/** A slip, and a part of the error with which it must be refused. */
type Slip<Input> = readonly [input: Input, error: RegExp];

interface MethodRow {
  /** A value for every parameter. The test adds a surplus argument to these. */
  readonly args: readonly unknown[];
  readonly slips?: readonly Slip<readonly unknown[]>[];
}

export const SERVICE = { run: ['sleep', '600'], replicas: 0 };
export const SCHEDULE = { cron: '0 0 1 1 *', task: { name: 'report' } };
export const SHOP = { name: 'shop', services: { web: SERVICE }, schedules: { yearly: SCHEDULE } };

const NO_WEB = { ...SHOP, services: {} };
const PRUNE = { prune: true };
const READER = { name: 'ci', role: 'read' };
const BOOLEAN = /must be true or false, got string/;
const UNIT = /is out of range: give a duration from 1s to \d+d, or 0/;
const EMPTY = /is empty: give it a value/;
const NOT_FIELDS = /as a plain object, got/;

export const METHODS: Readonly<Record<string, MethodRow>> = {
  cancel: { args: ['waiting', {}], slips: [[['waiting', { force: 'false' }], BOOLEAN]] },
  cancelTasks: {
    args: [{ state: 'pending' }, {}],
    slips: [
      [[{ state: 'pending', queue: undefined }], EMPTY],
      [[{ state: 'pending', queue: () => 'mail' }], EMPTY],
      [[{ state: 'pending' }, { dryRun: true }], /unknown option 'dryRun'/],
      [[{ state: 'pending' }, { force: 'false' }], BOOLEAN],
      [[null], EMPTY],
      [['mail'], NOT_FIELDS],
      [[['waiting']], NOT_FIELDS],
    ],
  },
  retry: {
    args: ['ended', {}],
    slips: [
      [['ended', { fresh: 'false' }], BOOLEAN],
      [['ended', { dependents: 'false' }], BOOLEAN],
    ],
  },
  rerun: { args: ['ended', {}] },
  retryNamed: { args: [['ended'], {}] },
  retryTasks: {
    args: [{ state: 'cancelled' }, {}],
    slips: [
      [[{ state: 'cancelled', queue: undefined }], EMPTY],
      [[{ state: 'cancelled' }, { dryRun: 'true' }], BOOLEAN],
      [[{ state: 'cancelled' }, { fresh: 'false' }], BOOLEAN],
    ],
  },
  signal: { args: ['waiting', 'go', 1, {}] },
  wake: { args: ['waiting', 'nap'] },
  updateTask: { args: ['waiting', { priority: 3 }] },
  updateTasks: {
    args: [{ state: 'pending' }, { priority: 3 }, {}],
    slips: [
      [[{ state: 'pending', queue: undefined }, { priority: 3 }], EMPTY],
      [[{}, { priority: 3 }], EMPTY],
      [['mail', { priority: 3 }], NOT_FIELDS],
      [[{ state: 'pending' }], /expected an object of options/],
      [[{ state: 'pending' }, {}], /give priority, runAt or both/],
      [[{ state: 'pending' }, { priority: 3, queue: 'other' }], /unknown option 'queue'/],
      [[{ state: 'pending' }, { priority: 3, dryRun: true }], /unknown option 'dryRun'/],
      [[{ state: 'pending' }, { priority: 3 }, { dryRun: true }], /unknown option 'dryRun'/],
    ],
  },
  deleteTask: { args: ['ended'] },
  deleteTasks: {
    args: [{ state: 'cancelled' }, {}],
    slips: [
      [[], EMPTY],
      [[{}], EMPTY],
      [[{ state: 'cancelled', queue: undefined }], EMPTY],
      [[{ ignoreCase: true }], /it is empty/],
      [[{ state: 'cancelled', dryRun: true }], /dryRun/],
      [[{ state: 'cancelled', limit: 1 }], /limit/],
      [[{ state: 'cancelled' }, { dryRun: 'true' }], BOOLEAN],
      [[{ state: 'cancelled' }, { dryrun: true }], /unknown option 'dryrun'/],
      [[{ state: 'cancelled' }, { queue: 'other' }], /unknown option 'queue'/],
      [['ended'], NOT_FIELDS],
      [[['ended']], NOT_FIELDS],
    ],
  },
  purgeTasks: {
    args: [0, {}],
    slips: [
      [[0, { queue: undefined, state: 'cancelled' }], /queue is empty/],
      [[0, { queue: 'mail', state: undefined }], /state is empty/],
      [[0, { dryRun: true }], /unknown option 'dryRun'/],
      [[0, { olderThan: '7d' }], /unknown option 'olderThan'/],
      [[0, null], NOT_FIELDS],
      [[0, []], NOT_FIELDS],
      [[0, ''], NOT_FIELDS],
      [[0, 'mail'], NOT_FIELDS],
      [[0, new Map([['queue', 'other']])], NOT_FIELDS],
      [[0, Promise.resolve({ queue: 'other' })], /got a promise/],
      [[30], /30ms is out of range: .* If you mean seconds, write 30s/],
      [[1], UNIT],
      [['999ms'], UNIT],
    ],
  },
  apply: {
    args: [NO_WEB, PRUNE],
    slips: [
      [[NO_WEB, { prune: true, dryrun: true }], /unknown option 'dryrun'. Use one of: dryRun/],
      [[NO_WEB, { prune: 'false' }], BOOLEAN],
      [[NO_WEB, { prune: true, dryRun: '' }], BOOLEAN],
      [[SHOP, { adopt: 'false' }], BOOLEAN],
      [[SHOP, { replace: 'false' }], BOOLEAN],
      [[SHOP, 'dryRun'], /expected an object of options/],
      [[SHOP, Promise.resolve({ dryRun: true })], /expected an object of options/],
      [[{ ...SHOP, services: { web: undefined } }, PRUNE], /services: web is empty/],
      [[{ ...SHOP, services: undefined }, PRUNE], NOT_FIELDS],
      [[{ ...SHOP, schedules: { yearly: undefined } }, PRUNE], /schedules: yearly is empty/],
      [[{ ...SHOP, registries: undefined }, PRUNE], NOT_FIELDS],
      [[{ queues: { mail: { retention: { failed: 30 } } } }], UNIT],
    ],
  },
  'queues.upsert': {
    args: ['mail', {}],
    slips: [
      [['mail'], NOT_FIELDS],
      [['mail', null], NOT_FIELDS],
      [['mail', Promise.resolve({ concurrency: 1 })], NOT_FIELDS],
      [['mail', { retention: { failed: 30 } }], UNIT],
    ],
  },
  'queues.update': {
    args: ['mail', { concurrency: 1 }],
    slips: [[['mail', { retention: { cancelled: 999 } }], UNIT]],
  },
  'queues.reset': { args: ['mail'], slips: [[['mail', { group: 'a' }], /queues.updateGroup/]] },
  'queues.pause': { args: ['mail'], slips: [[['mail', { group: 'a' }], /queues.pauseGroup/]] },
  'queues.resume': {
    args: ['held', {}],
    slips: [
      [['held', { after: undefined }], /after is empty/],
      [['held', { group: undefined }], /unknown option 'group'/],
      [['held', []], /expected an object of options/],
    ],
  },
  'queues.pauseGroup': { args: ['mail', 'acme'] },
  'queues.resumeGroup': { args: ['mail', 'acme'] },
  'queues.updateGroup': { args: ['mail', 'acme', { concurrency: 1 }] },
  'schedules.upsert': { args: ['other', SCHEDULE] },
  'schedules.delete': { args: ['shop.yearly'] },
  'schedules.pause': { args: ['shop.yearly'] },
  'schedules.resume': { args: ['shop.yearly'] },
  'schedules.run': { args: ['shop.yearly', {}] },
  'services.upsert': { args: ['other', SERVICE] },
  'services.scale': { args: ['shop.web', 1] },
  'services.restart': {
    args: ['shop.web', {}],
    slips: [[['shop.web', { migrate: 'false' }], BOOLEAN]],
  },
  'services.rollback': { args: ['shop.web', {}] },
  'services.delete': { args: ['shop.web'] },
  'services.exec': { args: ['shop.web', ['true'], {}] },
  'applications.rollback': { args: ['shop', {}] },
  'applications.delete': { args: ['shop'] },
  'volumes.move': {
    args: ['data', 'w1', {}],
    slips: [[['data', 'w1', { allowOutdated: 'false' }], BOOLEAN]],
  },
  'volumes.delete': { args: ['data'] },
  'volumes.deleteCopy': { args: ['data', 'copy'] },
  'volumes.planRestore': { args: ['data', {}], slips: [[['data', { test: 'false' }], BOOLEAN]] },
  'volumes.restore': { args: [{ volumes: [] }, { recoveryKeys: [] }] },
  'secrets.set': { args: ['shop', { KEY: 'new' }] },
  'secrets.revert': { args: ['shop', 'KEY', {}] },
  'secrets.delete': { args: ['shop', 'KEY'] },
  'backups.setStore': { args: [{ to: 's3://bucket' }] },
  'backups.deleteStore': { args: [] },
  'backups.delete': { args: ['backup'] },
  'channels.upsert': { args: ['ops', {}] },
  'channels.mute': { args: ['1h'] },
  'channels.delete': { args: ['ops'] },
  'nodes.drain': {
    args: ['w1', {}],
    slips: [
      [['w1', { deadline: 300 }], UNIT],
      [['w1', { wait: 'false' }], BOOLEAN],
    ],
  },
  'nodes.undrain': { args: ['w1'] },
  'nodes.delete': { args: ['w1'] },
  'managers.delete': { args: ['m2'] },
  'managers.promote': { args: ['m2'] },
  'managers.demote': { args: ['m2'] },
  'managers.transferLeadership': { args: ['m2'] },
  'managers.move': { args: ['m2', {}] },
  'tokens.create': {
    args: [READER],
    slips: [
      [[{ ...READER, queues: undefined }], /queues is empty/],
      [[{ ...READER, ttl: undefined }], /ttl is empty/],
      [[{ ...READER, expiresAt: undefined }], /expiresAt is empty/],
      [[{ name: 'ci', role: 'worker', labels: undefined }], /labels is empty/],
      [[{ name: 'ci', role: 'worker', labels: { zone: undefined } }], /labels: zone is empty/],
      [[{ ...READER, expiresAt: Number.NaN }], /expiresAt is NaN/],
      [[{ ...READER, expiresAt: new Date('') }], /expiresAt is NaN/],
      [[], NOT_FIELDS],
    ],
  },
  'tokens.revoke': { args: ['token'] },
  'ca.rotate': { args: [] },
  'ca.prune': {
    args: [{}],
    slips: [
      [[{ force: 'false' }], BOOLEAN],
      [[{ dryRun: true }], /unknown option 'dryRun'/],
    ],
  },
  'ca.setRecoveryKey': { args: ['key'] },
  'cluster.pause': { args: [], slips: [[['mail'], /call queues.pause\(name\)/]] },
  'cluster.resume': { args: [], slips: [[[['held']], /call queues.resume\(name\)/]] },
  'cluster.updateSettings': { args: [{ name: 'other' }] },
  'cluster.finishUpgrade': { args: [] },
};

/** Methods that only read, or that only add something. */
export const HARMLESS_METHODS = [
  /(^|\.)(get|list|waitFor|submit)\w*$/,
  /^(run|workflow|scanTasks|logs|stream|explain|events|close|createTaskId)$/,
  /^(volumes\.(create|backup)|backups\.create|channels\.test)$/,
  /^(managers\.okToStop|tokens\.whoAmI|cluster\.verify)$/,
];

/** If a parent command has taken the next flag, commander itself misses the value. */
const NO_VALUE = /needs a value, but is followed by --|argument missing/;
const SWITCH = /takes no value: write the flag alone/;
/** For a command without flags of its own: the file of the token is an unset variable. */
const lostFile = (words = ''): Slip<string>[] => [[`${words} --token-file --json`, NO_VALUE]];

/** The words after the name of each command. `FILE` is a file that was cut off after its name. */
export const COMMANDS: Readonly<Record<string, readonly Slip<string>[]>> = {
  apply: [
    ['FILE --prune', /run quorate applications delete shop/],
    ['FILE --prune --dry-run', /run quorate applications delete shop/],
    ['FILE --timeout --dry-run', NO_VALUE],
  ],
  failures: [['3f9c2a71b0de --retry --queue --dry-run', NO_VALUE]],
  cancel: [
    ['--state pending --reason --dry-run', /write --reason=--dry-run/],
    ['--state pending --reason --queue=other', NO_VALUE],
    ['--state pending --reason -h', /write --reason=-h/],
    ['waiting --force false', SWITCH],
  ],
  retry: [
    ['ended --fresh false', SWITCH],
    ['ended --fresh 0', SWITCH],
    ['--dependents No ended', SWITCH],
  ],
  rerun: [['ended --id --json', NO_VALUE]],
  signal: [['waiting go --request-id --json', NO_VALUE]],
  wake: lostFile('waiting nap'),
  update: [['--state pending --priority 3 --group --dry-run', NO_VALUE]],
  delete: [
    ['--state cancelled --key --dry-run', NO_VALUE],
    ['--state cancelled --ignore-case', /applies only to --text/],
    ['--state cancelled --without-group --group acme', /cannot be used with/],
  ],
  purge: [
    ['--older-than 0 --queue --state=failed', NO_VALUE],
    ['--older-than 30', /write it with a unit/],
  ],
  pause: lostFile(),
  resume: lostFile(),
  'services scale': [['shop.web 1 --timeout --detach', NO_VALUE]],
  'services restart': [['shop.web --timeout --detach', NO_VALUE]],
  'services rollback': [['shop.web --to --detach', NO_VALUE]],
  'services delete': [['shop.web --json false', SWITCH]],
  'services exec': [['--instance -- shop.web true', NO_VALUE]],
  'applications rollback': [['shop --to --detach', NO_VALUE]],
  'applications delete': lostFile('shop'),
  'secrets set': [
    ['shop --from --json', NO_VALUE],
    ['shop --from --json KEY', NO_VALUE],
  ],
  'secrets revert': lostFile('shop KEY'),
  'secrets delete': lostFile('shop KEY'),
  'volumes move': lostFile('data w1'),
  'volumes restore': [['data --yes --skip-check --test', NO_VALUE]],
  'volumes delete': lostFile('data'),
  'queues set': [['mail --concurrency 1 --group --json', NO_VALUE]],
  'queues reset': [['mail --group --json', NO_VALUE]],
  'queues pause': [
    ['mail --group --json', NO_VALUE],
    ['--group --request-timeout 5s acme mail', NO_VALUE],
  ],
  'queues resume': [['held --after --group=acme', NO_VALUE]],
  'schedules add': [['other --every 1h --queue -- true', NO_VALUE]],
  'schedules delete': lostFile('shop.yearly'),
  'schedules pause': lostFile('shop.yearly'),
  'schedules resume': lostFile('shop.yearly'),
  'schedules run': lostFile('shop.yearly'),
  'cluster apply': [['FILE --replace-disk --dry-run', NO_VALUE]],
  'cluster install': [['FILE a1 --out --create', NO_VALUE]],
  join: [['127.0.0.1:9 --data-dir --rejoin', NO_VALUE]],
  'channels add': [['ops --format slack --exclude --include=noLeader', NO_VALUE]],
  'channels mute': lostFile('1h'),
  'channels delete': lostFile('ops'),
  'nodes drain': [
    ['w1 --deadline --wait', NO_VALUE],
    ['w1 --wait false', SWITCH],
  ],
  'nodes undrain': lostFile('w1'),
  'nodes delete': lostFile('w1'),
  'managers remove': lostFile('m2'),
  'managers promote': lostFile('m2'),
  'managers demote': lostFile('m2'),
  'managers transfer': lostFile('m2'),
  'managers address': lostFile('m2 127.0.0.1:8 127.0.0.1:9'),
  'tokens create': [['ci --role read --out --queue=mail', NO_VALUE]],
  'tokens revoke': lostFile('workers'),
  'tokens reset': [['--data-dir --out=token', NO_VALUE]],
  'ca rotate': lostFile(),
  'ca prune': lostFile(),
  settings: [['--name --json', NO_VALUE]],
  'upgrade finish': lostFile(),
  backup: [['file --data-dir --force', NO_VALUE]],
  'backup store set': [['s3://bucket --region --keep-daily=90', NO_VALUE]],
  'backup store delete': lostFile(),
  'backup download': [['file --backup --cluster=other', NO_VALUE]],
  'backup delete': [['backup --yes false', SWITCH]],
  'backup key': [['--recovery-key-file --json', NO_VALUE]],
  restore: [['file --data-dir --replace', NO_VALUE]],
  recover: [['--data-dir --yes', NO_VALUE]],
};

/** Commands that only read, that only add something, or that run a process. */
export const HARMLESS_COMMANDS = [
  / (ls|show)$/,
  /^(agent|dev|manager|worker|init|login|logout|cluster login|completion|config|config check)$/,
  /^(run|submit|wait|status|dashboard|tasks|logs|explain|stats|events|audit|prometheus|verify)$/,
  /^(workflows|services|applications|secrets|volumes|queues|schedules|cluster|channels|nodes)$/,
  /^(managers|tokens|ca|upgrade|services logs|volumes (create|backups?)|channels (test|unmute))$/,
  /^(managers (add|ok-to-stop)|backup (inspect|store|now|list|verify|age-identity))$/,
];

/** Variables of a purge by a user who has a saved login. */
export const VARIABLES: readonly Slip<Record<string, string>>[] = [
  [{ QUORATE_MANAGERS: '' }, /QUORATE_MANAGERS is set but empty/],
  [{ QUORATE_TOKEN: '' }, /QUORATE_TOKEN is set but empty/],
  [{ QUORATE_TOKEN: ' ' }, /QUORATE_TOKEN is set but empty/],
  [{ QUORATE_TOKEN_FILE: '' }, /QUORATE_TOKEN_FILE is set but empty/],
];

/** POST requests, each with its path and its body. */
export const REQUESTS: readonly Slip<readonly [path: string, body?: string]>[] = [
  [['/v1/queues/mail'], /is missing: send the settings, or {}/],
  [['/v1/queues/mail', ''], /is missing: send the settings, or {}/],
  [['/v1/queues/mail', 'null'], /is null: send an object/],
  [['/v1/queues/mail/update', '{"retention":{"failed":30}}'], UNIT],
  [['/v1/tasks/delete', '{"filter":{}}'], /it is empty/],
  [['/v1/tasks/delete', '{"filter":{"state":"cancelled"},"dryrun":true}'], /dryrun/],
  [['/v1/tasks/update', '{"filter":{},"priority":3}'], /it is empty/],
  [['/v1/tasks/purge', '{"olderThan":30}'], UNIT],
  [['/v1/nodes/w1/drain?deadline=300'], UNIT],
];

/** The arguments of each method of the Python client, as source code. */
export const PYTHON_METHODS: Readonly<Record<string, readonly Slip<string>[]>> = {
  cancel: [['"waiting", force="false"', /force: expected True or False/]],
  retry: [
    ['"ended", fresh="false"', /fresh: expected True or False/],
    ['"ended", dependents="false"', /dependents: expected True or False/],
  ],
  rerun: [['"ended", dry_run=True', /unexpected keyword/]],
  update_tasks: [
    ['priority=3', /the filter is empty/],
    ['priority=3, state="pending", queue=None', /queue is None/],
    ['priority=3, state="pending", dry_run=True', /has no option 'dry_run'/],
  ],
  delete_tasks: [
    ['', /the filter is empty/],
    ['"ended"', /positional argument/],
    ['state="cancelled", queue=None', /queue is None/],
    ['state="cancelled", limit=1', /has no option 'limit'/],
    ['state="cancelled", dry_run=""', /dry_run: expected True or False/],
  ],
  update_queue: [['"work", dry_run=True', /there is no limit 'dry_run'/]],
  pause_queue: [['"work", group="acme"', /unexpected keyword/]],
  resume_queue: [['"work", group="acme"', /unexpected keyword/]],
  pause_group: [['"work"', /missing 1 required/]],
  resume_group: [['"work"', /missing 1 required/]],
  signal: [['"waiting", "go", dry_run=True', /unexpected keyword/]],
  upsert_schedule: [['"other", every="1h", dry_run=True', /has no option 'dry_run'/]],
  pause_schedule: [['"shop.yearly", dry_run=True', /unexpected keyword/]],
  resume_schedule: [['"shop.yearly", dry_run=True', /unexpected keyword/]],
  run_schedule: [['"shop.yearly", dry_run=True', /unexpected keyword/]],
  delete_schedule: [['"shop.yearly", dry_run=True', /unexpected keyword/]],
};

export const HARMLESS_PYTHON_METHODS = [
  /^(get|list|count|wait_for|submit)/,
  /^(run|stream|save_files|close)$/,
];
