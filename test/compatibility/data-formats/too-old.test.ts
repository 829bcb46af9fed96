/** The directory and the backup of a real agent of 0.11.0, which this release refuses. */
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { startAgent } from '../../../src/agent/index.ts';
import { DEFAULTABLE_OPTIONS } from '../../../src/model/queue.ts';
import { writeChecksummed } from '../../../storage/checksummed-file.ts';
import { cli, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { containing } from '../../support/pattern.ts';

const FIXTURE = join(packageRoot(), 'test/fixtures/0.11.0');
const BACKUP = join(FIXTURE, 'backup');

/** Returns the agent's data directory. The agent's volumes are beside that directory. */
function unpackAgent(t: Test): string {
  const folder = temporary(t);
  execFileSync('tar', ['-xzf', join(FIXTURE, 'agent.tar.gz'), '-C', folder]);
  return join(folder, 'data');
}

const readTree = (directory: string): string[][] =>
  readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .map((name) => join(directory, name))
    .map((path) => [path, statSync(path).isFile() ? readFileSync(path, 'hex') : '']);

async function expectRefused(t: Test, directory: string, args: string[]): Promise<string> {
  const before = readTree(directory);
  const { code, stderr } = await cli(t, [...args, '--data-dir', directory]);

  t.not(code, 0);
  t.match(stderr, containing('error [dataTooOld]'), args.join(' '));
  t.strictSame(readTree(directory), before, 'nothing was changed');
  return stderr;
}

t.test('the directory is refused and left unchanged, and the error gives the way', async (t) => {
  const directory = unpackAgent(t);
  const stderr = await expectRefused(t, directory, ['manager']);
  t.match(
    stderr,
    /backup with Quorate 0\.11\.0, restore that backup with 0\.12\.0, and then upgrade/,
  );

  for (const args of [
    ['agent', '--allow', 'handlers'],
    ['init'],
    ['recover', '--yes'],
    ['recover', '--yes', '--salvage-to', temporary(t)],
    ['backup', join(temporary(t), 'new.backup')],
    ['restore', BACKUP],
  ])
    await expectRefused(t, directory, args);

  const before = readTree(directory);
  await t.rejects(startAgent({ dataDir: directory }), { code: 'dataTooOld' });
  t.strictSame(readTree(directory), before, 'an embedded agent changes nothing either');
});

t.test('so is a directory that was prepared, but never started', async (t) => {
  const directory = temporary(t);
  writeChecksummed(join(directory, 'joining'), { formatVersion: 6, key: 'a' });
  await expectRefused(t, directory, ['manager']);
});

t.test('a backup is refused too, and replaces nothing', async (t) => {
  const flags = ['--take-over', '--replace'];
  const stderr = await expectRefused(t, unpackAgent(t), ['restore', BACKUP, ...flags]);
  t.match(stderr, /made by Quorate 0\.11\.0.* with Quorate 0\.12\.0, and then upgrade/s);
});

t.test('the bits in the stored masks of options have the order of earlier releases', async (t) => {
  t.equal(
    DEFAULTABLE_OPTIONS.join(' '),
    'priority maxAttempts backoff timeout stopTimeout logRetention resources preemptible',
  );
});
