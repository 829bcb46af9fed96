/**
 * Lets a manager of an earlier release write the stories of the rules that came after that release.
 * Existing files are kept. Usage: node test/compatibility/data-formats/make-rules.ts BUILT_CLONE
 */

import assert from 'node:assert/strict';
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { mock } from 'node:test';
import type { LogIndex } from '../../../raft/index.ts';
import { applyBatch } from '../../../src/cluster/commands/apply.ts';
import { encodeBatch } from '../../../src/cluster/commands/command-batch.ts';
import type { CommandBatch } from '../../../src/model/command.ts';
import { revision } from '../../../src/model/ids.ts';
import type { ClusterVersion } from '../../../src/model/versions.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { Replica } from '../../support/cluster/replicas.ts';
import { configOf, founded } from '../../support/manager/bootstrapped.ts';
import { importFromBuild } from '../../support/other-build.ts';
import { waitUntil } from '../../support/wait.ts';
import { pack } from './archives.ts';
import { listRuleFixtures } from './rule-fixtures.ts';

const build = resolve(process.argv[2] ?? assert.fail('name a built clone of an earlier release'));

const { startManager } = await importFromBuild<typeof import('../../../src/manager/manager.ts')>(
  build,
  'src/manager/manager.ts',
);
const { CONTROLLER_NAMES } = await importFromBuild<
  typeof import('../../../src/manager/shared/config.ts')
>(build, 'src/manager/shared/config.ts');
const { decodeBatch } = await importFromBuild<
  typeof import('../../../src/cluster/commands/command-batch.ts')
>(build, 'src/cluster/commands/command-batch.ts');
const { VERSIONS } = await importFromBuild<typeof import('../../../src/model/versions.ts')>(
  build,
  'src/model/versions.ts',
);

interface Played {
  readonly batch: CommandBatch;
  readonly codes: readonly string[];
}

/** Plays a story as if it continued the log of a state, and returns the batches of its leader. */
async function record(play: () => unknown, start: { revision: number; version: ClusterVersion }) {
  const played: Played[] = [];
  let leader: Replica | undefined;

  function apply(this: Replica, batch: CommandBatch) {
    const { state, finished } = this;
    if (state.revision === 0)
      Object.assign(state, { revision: start.revision, version: start.version });

    const result = applyBatch(state, batch, revision(state.revision + 1), finished);
    leader ??= this;
    if (this === leader) played.push({ batch, codes: result.outcomes.map(({ code }) => code) });
    return result;
  }

  const spy = mock.method(Replica.prototype, 'applyUnchecked', apply);
  await play();
  spy.mock.restore();
  return played;
}

/** Starts a manager that writes nothing by itself, and whose time lies before that of any story. */
async function startOldManager(directory: string) {
  mkdirSync(directory);
  const alone = founded(1);
  const anywhere = { host: '127.0.0.1', port: 0 };
  const timing = { flushIntervalMs: 3_600_000 };
  const config = {
    ...configOf(alone, 1, { clusterId: 'old', timing, limits: { maxReserveBytes: 0 } }),
    directory,
    listen: { peer: anywhere, api: anywhere },
    // Without the controller `version`, a new cluster would begin at an even older version.
    disabledControllers: CONTROLLER_NAMES.filter((name: string) => name !== 'version'),
  };

  const manager = await startManager(config, {
    logger: silentLogger,
    clock: { ...systemClock, wallMs: () => 1 },
    first: {
      bootstrap: alone.bootstrap,
      known: { index: 0 as LogIndex, text: alone.bootstrap.book },
    },
  });
  await waitUntil('it leads', () => manager.replica.leadership !== null);
  await manager.replica.propose([{ type: 'tick' }], 0, 'internal');
  return manager;
}

async function writeFixture(path: string, play: () => unknown): Promise<void> {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-fixtures-'));
  const manager = await startOldManager(join(folder, 'stopped'));
  const { replica } = manager;

  try {
    for (const { batch, codes } of await record(play, replica.state)) {
      assert.ok(replica.leadership, 'the manager still leads');
      replica.leadership.time.nowMs = () => batch.at;
      const { commands } = decodeBatch(encodeBatch(batch));
      const outcomes: { code: string }[] = await replica.propose(commands, 0, 'internal');
      const oldCodes = outcomes.map(({ code }) => code);
      assert.deepEqual(oldCodes, codes, `the builds disagree on ${JSON.stringify(commands)}`);
    }
    cpSync(join(folder, 'stopped'), join(folder, 'killed'), { recursive: true });
  } finally {
    await manager.stop();
  }

  pack(path, folder, ['killed', 'stopped']);
  rmSync(folder, { recursive: true });
}

for (const { release, path, play } of listRuleFixtures()) {
  if (release !== VERSIONS.releases.at(-1) || existsSync(path)) continue;
  await writeFixture(path, play);
  process.stdout.write(`written: ${path}\n`);
}
