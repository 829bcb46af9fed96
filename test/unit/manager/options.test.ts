/**
 * How the flags of `quorate manager` become its settings.
 *
 * In the result, `expected` lists the managers of --initial-cluster, and `settings.at` has the
 * addresses that this manager advertises. By default, the peer port is 100 above the API port.
 */

import { resolve } from 'node:path';
import { command } from '../../../src/cli/commands/manager.ts';
import { findFoundingProblem } from '../../../src/manager/bootstrap/decide.ts';
import { type ManagerOptions, parseManagerOptions } from '../../../src/manager/options.ts';
import {
  ConfigError,
  DEFAULT_LIMITS,
  DEFAULT_TASK_RETENTION_MS,
  DEFAULT_TIMING,
  toFlag,
} from '../../../src/manager/shared/config.ts';
import t from '../../support/exact-tap.ts';

const THREE = ['m1=127.0.0.1:7101', 'm2=127.0.0.1:7102', 'm3=localhost:7103'];
const GOOD: ManagerOptions = { name: 'm1', dataDir: './data', initialCluster: THREE };

t.test('valid options are turned into settings', async (t) => {
  const { settings, expected } = parseManagerOptions(GOOD);

  t.same(settings, {
    name: 'm1',
    directory: resolve('./data'),
    at: { peer: '127.0.0.1:7201', api: 'http://127.0.0.1:7101' },
    listen: { peer: { host: '127.0.0.1', port: 7201 }, api: { host: '127.0.0.1', port: 7101 } },
    reach: new Map(),
    labels: {},
    replaceAfterMs: 60_000,
    timing: DEFAULT_TIMING,
    limits: DEFAULT_LIMITS,
  });
  t.same(expected, [
    { name: 'm1', api: 'http://127.0.0.1:7101' },
    { name: 'm2', api: 'http://127.0.0.1:7102' },
    { name: 'm3', api: 'http://localhost:7103' },
  ]);

  t.same(
    parseManagerOptions({ ...GOOD, initialCluster: THREE.join(',') }).expected,
    expected,
    'one string, separated by commas',
  );
  t.same(
    parseManagerOptions({ ...GOOD, initialCluster: ` ${THREE.join(' ')} ` }).expected,
    expected,
    'or by spaces',
  );
});

t.test('addresses have defaults, and labels, durations and sizes are parsed', async (t) => {
  t.same(
    parseManagerOptions({ ...GOOD, name: 'm3' }).settings.listen.api,
    { host: 'localhost', port: 7103 },
    'it listens on its expected address',
  );
  t.match(
    parseManagerOptions({ dataDir: 'd' }),
    { expected: [], settings: { at: { api: 'http://127.0.0.1:7101' } } },
    'no managers are expected by default',
  );

  t.same(parseManagerOptions({ ...GOOD, listenPeer: '[::1]:9' }).settings.at.peer, '[::1]:9');
  t.same(parseManagerOptions({ ...GOOD, label: ['zone=a', 'rack=r=1'] }).settings.labels, {
    zone: 'a',
    rack: 'r=1',
  });

  t.match(
    parseManagerOptions({
      ...GOOD,
      lease: '9s',
      maxTaskBytes: '2048',
      tick: '20ms',
      replaceAfter: '5ms',
    }).settings,
    {
      timing: { leaseMs: 9000, tickMs: 20, flushIntervalMs: DEFAULT_TIMING.flushIntervalMs },
      limits: { maxTaskBytes: 2048 },
      replaceAfterMs: 5,
    },
  );

  t.same(parseManagerOptions({ ...GOOD, backupEvery: '1h30m', backupTo: 'b' }).settings.backups, {
    everyMs: 5_400_000,
    keep: 24,
    directory: resolve('b'),
  });
});

t.test(
  'an advertised address without a port gets the port on which the manager listens',
  async (t) => {
    const open: ManagerOptions = {
      name: 'm1',
      dataDir: 'd',
      listen: '0.0.0.0:7101',
      insecure: true,
    };
    t.same(parseManagerOptions({ ...open, advertise: '10.0.0.1' }).settings.at, {
      peer: '10.0.0.1:7201',
      api: 'http://10.0.0.1:7101',
    });
    t.same(
      parseManagerOptions({ ...open, advertise: '10.0.0.1:80', advertisePeer: '10.0.0.2:81' })
        .settings.at,
      { peer: '10.0.0.2:81', api: 'http://10.0.0.1:80' },
    );
  },
);

t.test('TLS and tokens are on by default for addresses other than loopback', async (t) => {
  const beyond: ManagerOptions = { name: 'm1', dataDir: 'd', listen: '10.0.0.1:7101' };
  t.match(parseManagerOptions(beyond).settings, {
    tls: true,
    tokens: true,
    at: { api: 'https://10.0.0.1:7101' },
  });
  t.match(
    parseManagerOptions({ name: 'm1', dataDir: 'd', listenPeer: '10.0.0.1:7201' }).settings,
    { tls: true, tokens: true },
    'also for the peer port alone',
  );

  t.match(parseManagerOptions({ ...beyond, initialCluster: ['m1=10.0.0.1:7101'] }).expected, [
    { api: 'https://10.0.0.1:7101' },
  ]);

  t.match(parseManagerOptions({ ...beyond, insecure: true }).settings, {
    tls: undefined,
    tokens: undefined,
    at: { api: 'http://10.0.0.1:7101' },
  });
});

t.test(
  'a manager that listens on all interfaces derives its advertised addresses from one setting',
  async (t) => {
    const everywhere = { ...GOOD, initialCluster: [], insecure: true, listen: '0.0.0.0:7101' };
    const addressesWith = (more: Partial<ManagerOptions>) =>
      parseManagerOptions({ ...everywhere, ...more } as ManagerOptions).settings.at;

    t.same(addressesWith({ initialCluster: ['m1=m1.quorate:7101'] }), {
      api: 'http://m1.quorate:7101',
      peer: 'm1.quorate:7201',
    });
    t.same(addressesWith({ advertise: '[fd00::1]:80' }), {
      api: 'http://[fd00::1]:80',
      peer: '[fd00::1]:7201',
    });
    t.same(addressesWith({ listen: '10.0.0.1:7101', listenPeer: '0.0.0.0:7201' }), {
      api: 'http://10.0.0.1:7101',
      peer: '10.0.0.1:7201',
    });
    t.same(addressesWith({ advertise: 'a', advertisePeer: 'b:9' }), {
      api: 'http://a:7101',
      peer: 'b:9',
    });
  },
);

t.test('each invalid option is reported, with what was expected', async (t) => {
  for (const [change, text] of [
    [{ name: 'my manager' }, /^--name "my manager": expected a letter or digit/],
    [{ name: 'm4' }, /^--name m4 is not in --initial-cluster \(m1, m2, m3\)/],
    [{ dataDir: '' }, /^--data-dir is missing/],
    [{ initialCluster: ['m1:7101'] }, /^--initial-cluster "m1:7101": expected NAME=HOST:PORT/],
    [{ initialCluster: ['m1=127.0.0.1'] }, /^--initial-cluster "m1=127.0.0.1"/],
    [{ initialCluster: ['m1=127.0.0.1:0'] }, /^--initial-cluster/],
    [{ initialCluster: ['m1=127.0.0.1:70000'] }, /^--initial-cluster/],
    [
      { initialCluster: [...THREE.slice(0, 2), 'm1=127.0.0.1:9'] },
      /^--initial-cluster names m1 twice/,
    ],
    [{ tlsCert: 'a.pem' }, /^--tls-cert and --tls-key belong together/],
    [{ tlsCert: 'a.pem', tlsKey: 'b.pem' }, /^--tls-cert: this manager does not use TLS/],
    [
      { tls: true, tlsCert: '/nowhere.pem', tlsKey: 'b.pem' },
      /^--tls-cert \/nowhere.pem and --tls-key b.pem cannot be used: .*\/nowhere.pem/,
    ],
    [
      { initialCluster: [], listen: '0.0.0.0:7101', insecure: true },
      /^--advertise is missing.*give the one at which the others reach it/,
    ],
    [{ listen: '7101' }, /^--listen "7101": expected HOST:PORT/],
    [
      { listenPeer: '127.0.0.1:7101' },
      /^--listen-peer 127.0.0.1:7101: the API listens on this port/,
    ],
    [{ advertise: 'a b' }, /^--advertise/],
    [{ label: ['zone'] }, /^--label "zone": expected NAME=VALUE/],
    [{ lease: 'long' }, /^--lease: expected a duration with a unit, from 200ms to 10m, got "long"/],
    [{ lease: '9000' }, /^--lease: expected a duration with a unit/],
    [{ lease: '-5' }, /^--lease/],
    [{ lease: '1e4' }, /^--lease/],
    [{ lease: '1s' }, /^--lease 1s must be at least twice --worker-heartbeat 1500ms/],
    [
      { electionTicks: '4' },
      /^--election-ticks 4 must be at least three times --heartbeat-ticks 2/,
    ],
    [{ maxTaskBytes: '999999999999999999' }, /^--max-task-bytes/],
    [{ maxBodyBytes: '2048' }, /^--max-body-bytes 2048 must be at least --max-task-bytes/],
    [{ backupEvery: '1h' }, /^--backup-every and --backup-to belong together/],
    [{ backupKeep: '3' }, /^--backup-every and --backup-to belong together/],
    [{ backupEvery: '60', backupTo: 'b' }, /^--backup-every "60": expected a duration/],
    [
      { backupEvery: '1h', backupTo: './data/b' },
      /^--backup-to .*data\/b is inside the data directory/,
    ],
    [
      { backupEvery: '1h', backupTo: 'b', backupKeep: '0' },
      /^--backup-keep: expected a whole number/,
    ],
    [{ replaceAfter: 'never' }, /^--replace-after: expected a duration/],
  ] as [Partial<ManagerOptions>, RegExp][]) {
    let caught: unknown = null;
    try {
      parseManagerOptions({ ...GOOD, ...change } as ManagerOptions);
    } catch (error) {
      caught = error;
    }

    t.ok(caught instanceof ConfigError && caught.code === 'invalidConfig', JSON.stringify(change));
    t.match((caught as Error | null)?.message, text);
  }
});

t.test('every duration flag has no unit in its name, and takes one in its value', async (t) => {
  const manager = command();
  t.same(
    manager.options.filter(({ long }) => long?.endsWith('-ms')),
    [],
  );

  const taskRetentionMs = DEFAULT_TASK_RETENTION_MS;
  const defaults = { ...DEFAULT_TIMING, ...DEFAULT_LIMITS, taskRetentionMs };
  for (const [name, ms] of Object.entries(defaults)) {
    if (!name.endsWith('Ms')) continue;
    // Twice the default, in seconds.
    manager.parseOptions([toFlag(name), `${ms / 500}s`]);
    const { timing, limits } = parseManagerOptions({ ...GOOD, ...manager.opts() }).settings;
    t.match({ ...timing, ...limits }, { [name]: 2 * ms }, name);
  }
});

t.test('only a list of one, three or five distinct managers can found a cluster', async (t) => {
  const judge = (initialCluster: string[]) =>
    findFoundingProblem(parseManagerOptions({ ...GOOD, initialCluster }).expected);
  const two = THREE.slice(0, 2);

  t.equal(judge(THREE), null);
  t.match(judge(two), /names 2 managers: .* by one, three or five/);
  t.match(
    judge([1, 2, 3, 4, 5, 6, 7].map((id) => `m${id}=127.0.0.1:710${id}`)),
    /names 7 managers.*one, three or five/,
  );
  t.match(judge([...two, 'm2=127.0.0.1:9']), /^--initial-cluster names m2 twice/);
  t.match(judge([...two, 'm3=127.0.0.1:7101']), /gives http:\/\/127.0.0.1:7101 twice/);
});

t.test('a member that is no longer listed must be told where to listen', async (t) => {
  const member = { ...GOOD, name: 'm9', memberName: 'm9' };
  t.throws(() => parseManagerOptions(member), /m9 is not in --initial-cluster/);
  const { settings } = parseManagerOptions({ ...member, listen: '127.0.0.1:7109' });
  t.equal(settings.at.api, 'http://127.0.0.1:7109');
});

t.test(
  'a member finds its address under its given name, or else under its stored name',
  async (t) => {
    const getAddress = (name: string, memberName: string): string =>
      parseManagerOptions({ ...GOOD, name, memberName }).settings.at.api;

    t.equal(getAddress('m1', 'host'), 'http://127.0.0.1:7101', 'a single agent grows to three');
    t.equal(getAddress('m1', 'm2'), 'http://127.0.0.1:7101', 'a disk has moved to another machine');
    t.equal(getAddress('renamed', 'm2'), 'http://127.0.0.1:7102', 'the host was renamed');
  },
);
