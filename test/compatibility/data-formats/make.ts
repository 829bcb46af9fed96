/**
 * Writes this build's data directories as a set of fixtures for later builds. Each set is made once
 * and never changed. Usage: node test/compatibility/data-formats/make.ts NAME
 */
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { mock } from 'node:test';
import { gzipSync } from 'node:zlib';
import type { LogIndex } from '../../../raft/ids.ts';
import { createBackup } from '../../../src/manager/backups/create.ts';
import { openBackup, saveBackup } from '../../../src/manager/backups/file.ts';
import { Recovery } from '../../../src/manager/bootstrap/recover.ts';
import { restore } from '../../../src/manager/bootstrap/restore.ts';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { startManager } from '../../../src/manager/manager.ts';
import { LeaderNotifier } from '../../../src/manager/notify/leader.ts';
import { Replica } from '../../../src/manager/replica/replica.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { systemRandom } from '../../../src/shared/random.ts';
import { configOf, founded } from '../../support/manager/bootstrapped.ts';
import { waitUntil } from '../../support/wait.ts';
import { FIXTURES, pack } from './archives.ts';
import { dumpDirectory } from './dump.ts';
import { playStory } from './story.ts';

/** Writes a set to the new directory `target`. `name` is the release that its backup names. */
export async function writeFixtures(target: string, name: string): Promise<void> {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-fixtures-'));
  const pathOf = (directory: string): string => join(folder, directory);

  // On a slow machine, the notifier would begin to change the problems that the story has stored.
  const notifier = mock.method(LeaderNotifier.prototype, 'tick', () => []);
  // After a minute, the erasure of deleted tasks would write the state, and leave less to replay.
  const eraser = mock.method(Replica.prototype, 'flushToPosition', () => new Promise(() => {}));

  try {
    mkdirSync(pathOf('stopped'));
    const alone = founded(1);
    const anywhere = { host: '127.0.0.1', port: 0 };
    const config = {
      // Long intervals, so that nothing is flushed before the first copy is made and no node is lost.
      ...configOf(alone, 1, {
        clusterId: 'old',
        timing: { flushIntervalMs: 3_600_000, leaseMs: 3_600_000 },
        limits: { maxReserveBytes: 0 },
      }),
      directory: pathOf('stopped'),
      listen: { peer: anywhere, api: anywhere },
    };
    const manager = await startManager(config, {
      logger: silentLogger,
      first: {
        bootstrap: alone.bootstrap,
        known: { index: 0 as LogIndex, text: alone.bootstrap.book },
      },
    });
    const { replica } = manager;
    await waitUntil('it leads', () => replica.leadership !== null);

    const recoveryKey = createRecoveryKey();
    await playStory(manager, recoveryKey.publicKey, pathOf('worker')).catch(async (error) => {
      // A running manager would keep the process alive, and hide this error until a timeout.
      await manager.stop();
      throw error;
    });

    // On a slow machine, a controller could otherwise add a command between the copy and the stop.
    replica.leadership?.end({ type: 'end', reason: 'shuttingDown', leader: null });
    // This command changes nothing, and is applied after all commands that were under way.
    await replica.propose([{ type: 'deleteBackup', id: 'none' }], 32);
    cpSync(pathOf('stopped'), pathOf('killed'), { recursive: true });

    await saveBackup(
      pathOf('backup'),
      await createBackup({ replica, clock: systemClock, version: name }),
    );
    await manager.stop();

    cpSync(pathOf('stopped'), pathOf('recovered'), { recursive: true });
    const recovery = await Recovery.open(pathOf('recovered'));
    await recovery.begin(systemRandom, Date.now());
    await recovery.close();

    await restore(await openBackup(pathOf('backup')), {
      directory: pathOf('restored'),
      name: 'm1',
      takeOver: { cas: null },
      random: systemRandom,
      wallMs: systemClock.wallMs(),
    });

    mkdirSync(target);
    cpSync(pathOf('backup'), join(target, 'backup'));
    writeFileSync(join(target, 'recovery-key'), `${recoveryKey.text}\n`);
    for (const directory of ['killed', 'stopped', 'recovered', 'restored']) {
      pack(join(target, `${directory}.tar.gz`), folder, [directory]);
      writeFileSync(
        join(target, `${directory}.json.gz`),
        gzipSync(`${JSON.stringify(await dumpDirectory(pathOf(directory)), null, 1)}\n`),
      );
    }
  } finally {
    notifier.mock.restore();
    eraser.mock.restore();
    rmSync(folder, { recursive: true, force: true });
  }
}

if (process.argv[1] === import.meta.filename) {
  const name = process.argv[2];
  if (name === undefined || !/^[\w.-]+$/.test(name))
    throw new Error('name the set after the release that this build will become');

  const target = join(FIXTURES, name);
  if (existsSync(target))
    throw new Error(
      `${target} already exists: a set must never change, because later builds are tested against it`,
    );

  // The SDK's own errors, such as that of a failed undo, would store paths of this machine.
  Error.stackTraceLimit = 0;
  await writeFixtures(target, name);
  process.stdout.write(`written: ${target}\n`);
}
