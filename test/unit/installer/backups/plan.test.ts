/**
 * The decisions of `quorate cluster apply` about the store and `--restore`. test/e2e/installer has
 * real machines. In a story (cluster-story.ts), a1 is an agent, m2 a manager and w3 a worker.
 *
 * `members` are in the cluster, and `file` lists the machines of cluster.yaml (by default the
 * members). The cluster has lost contact with those in `down`, and SSH fails for those in
 * `unreached`. `facts` overrides what is found on a machine. The `check` functions return their
 * refusals. A drill restores a copy beside the real cluster.
 */
import { clusterDigest } from '../../../../src/client/access/fetch-ca.ts';
import { describeRestore, type Outcome } from '../../../../src/installer/backups/outcome.ts';
import {
  checkContinuation,
  checkOldManagers,
  checkTarget,
  findUnfinished,
  listSignsOfLife,
  type OldManager,
  planRestore,
} from '../../../../src/installer/backups/plan.ts';
import { parseClusterFile } from '../../../../src/installer/cluster-file.ts';
import { type CurrentStore, planStore } from '../../../../src/installer/plan/backup-store.ts';
import type { RestoreRecord } from '../../../../src/installer/plan/facts.ts';
import { DEFAULT_RETENTION } from '../../../../src/model/backups/store.ts';
import t from '../../../support/exact-tap.ts';
import { formatStep, leaderless, toSituation } from '../../../support/installer/cluster-story.ts';

/** The note that a restore leaves on the machines. The founder gets the backup. */
const RECORD: RestoreRecord = {
  founder: 'a1',
  isDrill: false,
  backup: 'b1',
  createdAt: 0,
  clusterId: 'old',
  timeline: '1.x',
  managers: [],
};
const NO_LEADER = leaderless(null);
const OURS = { cluster: clusterDigest('old') };

const toManagers = (...states: OldManager['state'][]): OldManager[] =>
  states.map((state, index) => ({ name: `m${index}`, api: `https://m${index}:7101`, state }));

const checkForRestore = (situation: ReturnType<typeof toSituation>) =>
  checkTarget(situation, false);
const checkForDrill = (situation: ReturnType<typeof toSituation>) => checkTarget(situation, true);

t.test('the first manager gets the backup, and a worker that has survived rejoins', async (t) => {
  const story = { members: 'w4', file: 'w4 a1 w5 m2 a3 w6', unreached: 'w6', cluster: NO_LEADER };
  const situation = toSituation({ ...story, facts: { w4: OURS } });
  t.same(checkForRestore(situation), []);

  const { steps, skipped } = planRestore(situation, RECORD);
  // The first two steps upload and check the release.
  t.same(steps.map(formatStep).slice(2), [
    'restore a1',
    'join m2',
    'join a3',
    'rejoin w4',
    'join w5',
  ]);
  t.match(skipped, [/^w6 cannot be reached/]);

  // Without `OURS`, w4 belongs to another cluster than the backup.
  t.match(planRestore(toSituation(story), RECORD), {
    refusals: [/another cluster.*w4/],
    steps: [],
  });

  t.match(checkForDrill(situation), [/^A drill needs its own, empty machines.*w4/]);
});

t.test('a machine with the data of a manager is never restored over', async (t) => {
  t.match(checkForRestore(toSituation({ members: 'a1 a2 a3' })), [/is running/]);

  const survivor = toSituation({ members: 'a3', file: 'a1 a2 a3', cluster: NO_LEADER });
  t.match(checkForRestore(survivor), [/still have their data.*a3.*quorate recover/]);
});

t.test('a restore is refused if an old manager answers, and asks after weaker signs', async (t) => {
  t.match(checkOldManagers(toManagers('led', 'gone', 'gone')), [/still has a quorum/]);
  t.match(checkOldManagers(toManagers('leaderless', 'leaderless', 'gone')), [/still has a quorum/]);
  t.match(checkOldManagers(toManagers('leaderless', 'gone', 'gone')), [/quorate recover/]);
  t.same(checkOldManagers(toManagers('hanging', 'gone', 'gone')), []);

  // This cluster has missed a backup: its newest is older than the interval.
  const dead = { managers: toManagers('gone'), newestBackupAgeMs: 1_000_000, everyMs: 900_000 };
  const empty = toSituation({ file: 'a1 a2 a3 w4', unreached: 'w4' });
  t.same(listSignsOfLife(empty, dead), []);
  t.same(listSignsOfLife(empty, { ...dead, newestBackupAgeMs: null }), []);

  for (const newestBackupAgeMs of [910_000, -5000])
    t.match(listSignsOfLife(empty, { ...dead, newestBackupAgeMs }), [/has not missed a backup/]);
  t.match(listSignsOfLife(empty, { ...dead, managers: toManagers('hanging') }), [/is open/]);

  const partial = toSituation({ file: 'a1 a2 a3', unreached: 'a1' });
  t.match(listSignsOfLife(partial, dead), [/^a1 cannot be reached.*may still have the data/]);
  t.same(checkForRestore(partial), []);
  t.ok(planRestore(partial, RECORD).steps.map(formatStep).includes('restore a2'));
});

t.test('an interrupted restore continues, and never makes a second cluster', async (t) => {
  const noted = { restoring: RECORD };
  const story = {
    file: 'a1 a2 a3',
    cluster: NO_LEADER,
    facts: { a1: noted, a2: noted, a3: noted },
  };

  t.equal(findUnfinished(toSituation(story)), null, 'an empty founder begins again');
  t.same(checkForRestore(toSituation(story)), []);
  t.same(findUnfinished(toSituation({ ...story, members: 'a1' })), RECORD);
  t.equal(findUnfinished(toSituation({ ...story, members: 'a2' })), null);
  t.match(checkForRestore(toSituation({ ...story, unreached: 'a1' })), [/two clusters/]);
});

t.test('an interrupted restore cannot continue with other options', async (t) => {
  const request = { isDrill: false, backup: undefined, clusterId: undefined };
  t.same(checkContinuation(RECORD, request), []);
  t.same(checkContinuation(RECORD, { ...request, backup: 'b1', clusterId: 'old' }), []);
  for (const other of [{ isDrill: true }, { backup: 'b2' }, { clusterId: 'other' }])
    t.match(checkContinuation(RECORD, { ...request, ...other }), [
      /already restored the backup b1/,
    ]);
});

t.test('the DNS records are changed before the work starts, but not for a drill', async (t) => {
  const cluster = { nodes: [] } as unknown as Outcome['cluster'];
  const outcome = { cluster, blockedVolumes: [], isPaused: true, pendingTasks: 0 };

  t.match(
    describeRestore(RECORD, outcome).join('\n'),
    /old managers.*DNS records.*quorate resume$/s,
  );
  t.notMatch(describeRestore({ ...RECORD, isDrill: true }, outcome).join('\n'), /DNS/);

  const counted = describeRestore({ ...RECORD, atMostOnce: { pending: 3, running: 2 } }, outcome);
  t.match(counted.join('\n'), /cancel --force.*3 pending tasks.*2 running tasks.*quorate signal/s);
});

const parseBackups = (text: string) =>
  parseClusterFile(
    `package: 0.8.0\nmachines: { a1: { address: 10.0.0.1 } }\n${text}`,
    'cluster.yaml',
    { agent: [], manager: [], worker: [] },
  ).backups;

t.test('mistakes in backups are reported with their line', async (t) => {
  for (const [text, message] of Object.entries({
    '{ every: 1h }': /:3: backups needs the key to/,
    '{ to: /var/backups }': /:3: to: write s3:/,
    '{ to: s3://bucket, endpoint: s3.example }': /:3: endpoint: write a URL/,
    '{ to: s3://bucket, every: 15 }': /:3: every must be a duration/,
    '{ to: s3://bucket, keep: { daily: many } }': /:3: daily must be a number/,
    '{ to: s3://bucket, secretAccessKey: x }': /:3: backups has no key "secretAccessKey"/,
  }))
    t.throws(() => parseBackups(`backups: ${text}`), { message }, text);
});

t.test("the shell's credentials count only for a new store, or on request", async (t) => {
  const wanted = parseBackups('backups: { to: s3://bucket/a/, endpoint: https://s3.example/ }');
  const current: CurrentStore = {
    to: 's3://bucket/a',
    endpoint: 'https://s3.example',
    region: 'ours',
    everyMs: 900_000,
    keep: DEFAULT_RETENTION,
    hasCredentials: true,
    isReadOnly: false,
  };
  const shell = { replacesCredentials: false, region: 'theirs' };
  const plan = (store: Partial<CurrentStore>, { replacesCredentials = false } = {}) =>
    planStore(wanted, { ...current, ...store }, { ...shell, replacesCredentials });

  t.equal(planStore(null, current, shell), null, 'a file without backups leaves the store alone');
  t.equal(plan({}), null);

  const fromShell = { takesCredentials: true, region: 'theirs' };
  const fromCluster = { takesCredentials: false, region: 'ours' };
  t.match(planStore(wanted, null, shell), { ...fromShell, needsKey: true });
  t.match(plan({}, { replacesCredentials: true }), { ...fromShell, needsKey: false });
  t.match(plan({ hasCredentials: false }), { ...fromShell, needsKey: false });
  t.match(plan({ everyMs: 1000 }), { ...fromCluster, needsKey: false, everyMs: 900_000 });
  t.match(plan({ keep: { ...DEFAULT_RETENTION, daily: 1 } }), { ...fromCluster, needsKey: false });
  t.equal(plan({ keep: { ...DEFAULT_RETENTION, daily: 90 } }), null, 'no backup expires unasked');
  t.match(plan({ to: 's3://bucket/b' }), { ...fromCluster, needsKey: true });
});
