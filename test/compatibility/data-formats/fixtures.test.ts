/**
 * Every build can read the data written by every release since 0.12.0, and by itself. A "set" is
 * what make.ts has written with one build: data directories, their dumps as JSON, and a backup.
 *
 * The directories `stopped` and `killed` have the same state: the first in its records, and the
 * second only in its log. `recovered` and `restored` are the results of a recovery and a restore.
 *
 * `machines.tar.gz` has a killed agent and a killed worker (machine-story.ts), `step-values.tar.gz`
 * has every kind of value that a step can store, and `rules/` has a short log for each story of a
 * rule that the next release has brought.
 */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { EVENT_LOG_KEY, FINISHED_RANGE } from '../../../src/cluster/codec/records.ts';
import { EVENT_ACTIONS, isCommandType } from '../../../src/cluster/commands/table.ts';
import { openBackup } from '../../../src/manager/backups/file.ts';
import { decryptCas, restore } from '../../../src/manager/bootstrap/restore.ts';
import { newToken } from '../../../src/manager/keys/token.ts';
import { startManager } from '../../../src/manager/manager.ts';
import { HANDED_BACK } from '../../../src/model/tasks/prefetch.ts';
import { isOlderRelease } from '../../../src/model/util/compare-releases.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { getNewestVersion, VERSIONS } from '../../../src/model/versions.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { systemRandom } from '../../../src/shared/random.ts';
import { readIdentity } from '../../../storage/read-identity.ts';
import { handler, register, submit } from '../../support/cluster/replicas.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { configOf, founded } from '../../support/manager/bootstrapped.ts';
import { waitUntil } from '../../support/wait.ts';
import { FIXTURES, listReleased, unpack as unpackArchive } from './archives.ts';
import { dumpDirectory } from './dump.ts';
import { checkExactValues } from './exact-values.ts';
import { writeFixtures } from './make.ts';
import { checkVersion12 } from './version-12-checks.ts';

const scratch = mkdtempSync(join(tmpdir(), 'quorate-own-'));
t.teardown(() => rmSync(scratch, { recursive: true, force: true }));
const ownSet = join(scratch, 'this build');
await writeFixtures(ownSet, 'unreleased');

interface Dump {
  /** The types of the commands that are only in the log. */
  readonly replayed: readonly string[];
  readonly entities: Readonly<Record<string, readonly string[]>>;
  /** The deleted tasks of which other tasks still need a part. */
  readonly erased: readonly string[];
  readonly numbers: { readonly nowMs: number };
  readonly access: { readonly cas: readonly unknown[] };
}

const unpack = (t: Test, set: string, directory: string): string =>
  join(unpackArchive(t, join(set, `${directory}.tar.gz`)), directory);

const readDump = (set: string, directory: string): Dump =>
  JSON.parse(gunzipSync(readFileSync(join(set, `${directory}.json.gz`))).toString()) as Dump;

/** Resolves when the manager leads. */
async function startManagerOn(t: Test, set: string, directory: string) {
  const anywhere = { host: '127.0.0.1', port: 0 };
  const { nowMs } = readDump(set, directory).numbers;
  const startedMs = systemClock.nowMs();
  const path = unpack(t, set, directory);
  // A restore gives the manager a new identity.
  const { clusterId, serverId } = must(await readIdentity(path), 'it has a cluster');
  const manager = await startManager(
    {
      ...configOf(founded(1), 1, { clusterId }),
      serverId,
      directory: path,
      listen: { peer: anywhere, api: anywhere },
    },
    // Pretend that only a minute has passed, or everything with a due time would fire.
    {
      logger: silentLogger,
      clock: { ...systemClock, wallMs: () => nowMs + 60_000 + systemClock.nowMs() - startedMs },
    },
  );
  t.teardown(() => manager.stop());

  await waitUntil('it leads', () => manager.replica.leadership !== null);
  return { replica: manager.replica, apiAddress: manager.apiAddress, clusterId };
}

/** Returns the address of the running manager, and the token of an admin. */
async function openAsAdmin(t: Test, set: string, directory: string): Promise<[string, string]> {
  const { replica, apiAddress, clusterId } = await startManagerOn(t, set, directory);
  const { text, token } = newToken(
    systemRandom,
    { clusterId, caFingerprint: null },
    { role: 'admin', name: 'reader', createdAt: 1, expiresAt: null },
  );
  await replica.propose([{ type: 'putToken', token }], 1000);
  return [apiAddress, text];
}

t.test('no release has been dropped', async (t) => {
  t.same(listReleased().slice(0, 2), ['0.12.0', '0.13.0']);
});

t.test('a new set has every command that users can see, and every kind of entity', async (t) => {
  const { replayed, entities } = readDump(ownSet, 'killed');
  t.same(
    EVENT_ACTIONS.filter((action) => isCommandType(action) && !replayed.includes(action)),
    ['verify'],
    'verify would write the state, and leave nothing to replay',
  );
  t.same(
    Object.keys(entities).filter((kind) => entities[kind]?.length === 0),
    // Kinds are named by their keys. `wd/` marks a history that is being deleted, which is gone
    // after a few batches.
    [EVENT_LOG_KEY, FINISHED_RANGE.gte, 'wd/'],
    'only these are not kept in memory: the dump has them as changes and tasks',
  );
});

t.test('a new set has the records of prefetching, routes and owners', async (t) => {
  // Records are JSON within JSON. Without the backslashes, their fields can be searched as text.
  const stored = JSON.stringify(readDump(ownSet, 'stopped')).replaceAll('\\', '');
  const additions = [
    '"prefetch":"waiting"',
    '"prefetch":"lost"',
    HANDED_BACK,
    '"outputTimes":',
    '"isPostponed":true',
    '"hasProxy":true',
    '"hosts":',
    '"routeClaims":',
    '"owner":"postgres"',
  ];

  t.same(
    additions.filter((text) => !stored.includes(text)),
    [],
  );
  t.match(readDump(ownSet, 'stopped').access, { nodeOwners: { m1: { token: { id: 'agent' } } } });
});

t.test('a new set has the records of the backups and restores of volumes', async (t) => {
  const stored = JSON.stringify(readDump(ownSet, 'stopped')).replaceAll('\\', '');
  const additions = [
    '"dump":["dump"]',
    '"policy":false',
    '"volumeId":"1"',
    '"reason":"no dump"',
    '"sealedKey":"sealed"',
    '"phase":"loading"',
    '"isRestored":true',
    '"isReplaced":true',
    '"setAsideAt":1',
  ];

  t.same(
    additions.filter((text) => !stored.includes(text)),
    [],
  );
});

t.test('a new set has the optional fields of the records', async (t) => {
  const stored = JSON.stringify(readDump(ownSet, 'stopped')).replaceAll('\\', '');
  const additions = [
    'chunk of try 2',
    '"wasAborted":true',
    '"isWithdrawn":true',
    '"abortedChildren":',
    '"abortedSteps":"repeat"',
    '"isJoined":false',
    '"isJoined":true',
    '"lastMigration":',
    '"file":"dump.rdb"',
    '"idleTimeoutMs":',
    '"mayShrink":true',
    '"collapse":',
    '"hasOldCommand":true',
    '"test":{',
    '"check":"dumpChanged"',
    '"blockingQueues":',
    '"down":',
    '"incident":2',
  ];

  t.same(
    additions.filter((text) => !stored.includes(text)),
    [],
  );
});

t.test('a new set has the records of a probation', async (t) => {
  const stored = JSON.stringify(readDump(ownSet, 'stopped')).replaceAll('\\', '');
  const additions = [
    '"sticky":',
    '"previousHandlers":["send","ship"]',
    '"workerIds":["new-mailer"]',
    '"hadOldWorker":true',
    '"tallies":[{"handler":"send"',
    '"latestFailure":{"taskId":"compared"',
    '"mismatchWaitsUntil":',
    '"mismatchedIds":["mismatched"]',
  ];

  t.same(
    additions.filter((text) => !stored.includes(text)),
    [],
  );
});

t.test('a new set has the records of cluster version 11', async (t) => {
  const stored = JSON.stringify(readDump(ownSet, 'stopped')).replaceAll('\\', '');
  const additions = [
    `"rulesVersion":${getNewestVersion(VERSIONS)}`,
    '"kind":"Date"',
    '"kind":"Buffer"',
    '"scalar":',
    '"classes":',
    'x'.repeat(200),
    '"kept":{"ranges":',
    '"isRewind":true',
    '"symbol":"gt"',
    '"lastIndex":4',
    '"chunkMark":',
    'InvalidResultError',
    '"controlsQueues":true',
    '"revokedRevision":',
    '"updates":',
    '"limitedBy":"limited"',
    '"disposable":',
    '"allowsUnisolated":true',
    '"failedVersions":[2]',
    '"stdoutMasked":true',
    '"outputHasGap":true',
    '"successes":[["split",',
    '"logs":[[',
    '"ancestors":["suspended"]',
  ];

  t.same(
    additions.filter((text) => !stored.includes(text)),
    [],
  );
  t.match(stored, /"chunkMark":{[^}]*"isReplaced":true/);
  t.match(readDump(ownSet, 'stopped').access, { nodeOwners: { owned: { token: { id: 'team' } } } });
  t.ok(readDump(ownSet, 'stopped').erased.includes('deleted-parent'));
});

t.test('a new set has the records of cluster version 12', async (t) => {
  const stored = JSON.stringify(readDump(ownSet, 'stopped')).replaceAll('\\', '');
  const additions = [
    '"mayBeRetried":true',
    '"stdin":"sentAlone"',
    '"collect":["out"]',
    '"files":{',
    'RenamedStepError',
    '"type":"missed"',
    '"isClassGuarded":true',
    '"undoHeldBy":',
    '"hadNoVariables":true',
    '"startedBy":"alice"',
  ];

  t.same(
    additions.filter((text) => !stored.includes(text)),
    [],
  );
  t.match(readDump(ownSet, 'stopped'), {
    tasks: {
      'brotli-input': { run: { payload: { encoding: 'br' } } },
      'zstd-input': { run: { payload: { encoding: 'zstd' } } },
      'zstd-result': { result: { payload: { encoding: 'zstd' } } },
    },
  });
});

for (const set of [ownSet, ...listReleased().map((name) => join(FIXTURES, name))]) {
  const name = basename(set);
  for (const directory of ['stopped', 'killed', 'recovered', 'restored']) {
    t.test(`${name}, ${directory}: all recorded contents can be read`, async (t) => {
      // Newer builds may add fields, but must not change existing ones.
      t.match(await dumpDirectory(unpack(t, set, directory)), readDump(set, directory));
    });
  }

  t.test(
    `${name}: replaying its log gives the same state as in the build that wrote it`,
    async (t) => {
      const [replayed, stored] = [readDump(set, 'killed'), readDump(set, 'stopped')];
      t.ok(replayed.replayed.length > 40, 'all of it is in the log');
      t.same(stored.replayed, [], 'all of it is in the records');
      t.same({ ...replayed, replayed: [] }, stored);
    },
  );

  t.test(
    `${name}: its backup is restored, and the recovery key decrypts its certificate authorities`,
    async (t) => {
      const backup = await openBackup(join(set, 'backup'));
      const recoveryKey = readFileSync(join(set, 'recovery-key'), 'utf8').trim();
      t.same(decryptCas(backup.header, recoveryKey), readDump(set, 'stopped').access.cas);

      const folder = mkdtempSync(join(tmpdir(), 'quorate-old-'));
      t.teardown(() => rmSync(folder, { recursive: true, force: true }));
      const directory = join(folder, 'data');
      await restore(backup, {
        directory,
        name: 'm1',
        takeOver: { cas: null },
        random: systemRandom,
        wallMs: systemClock.wallMs(),
      });

      const { tasks, nodes, schedules, services, instances } = readDump(
        set,
        'restored',
      ) as unknown as Record<string, object>;
      t.match(await dumpDirectory(directory), { tasks, nodes, schedules, services, instances });
    },
  );

  t.test(`${name}: a manager runs on its directory`, async (t) => {
    const { replica } = await startManagerOn(t, set, 'stopped');
    // Every set has this name, and a task with the id `assigned`, which conflicts with the submit
    // below.
    t.equal(replica.state.settings.name, 'Shop');
    t.match(
      await replica.propose(
        [
          submit('assigned', { run: handler }),
          submit('new', { run: handler }),
          register('new', {}),
        ],
        100,
      ),
      [{ code: 'taskConflict' }, { code: 'submitted' }, { code: 'registered' }],
    );
  });

  const hasExactValues = set === ownSet || !isOlderRelease(name, '0.14.0');
  for (const directory of hasExactValues ? ['stopped', 'killed'] : [])
    t.test(`${name}, ${directory}: a handler gets the dates and bytes of its steps`, async (t) => {
      await checkExactValues(t, ...(await openAsAdmin(t, set, directory)));
    });

  const hasVersion12 = set === ownSet || !isOlderRelease(name, '0.15.0');
  for (const directory of hasVersion12 ? ['stopped', 'killed', 'restored'] : [])
    t.test(`${name}, ${directory}: the work of cluster version 12 continues`, async (t) => {
      await checkVersion12(t, ...(await openAsAdmin(t, set, directory)));
    });
}
