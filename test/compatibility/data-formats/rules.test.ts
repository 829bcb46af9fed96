/**
 * An old rule of `apply` is part of the stored format. In each fixture, `stopped` has the state that
 * the old release has reached, and `killed` has only the log that has led to that state.
 */
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import { getNewestVersion, RULES, VERSIONS } from '../../../src/model/versions.ts';
import { cli, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';
import { FIXTURES, unpack } from './archives.ts';
import { dumpDirectory } from './dump.ts';
import { startManager } from './manager-process.ts';
import { listRuleFixtures } from './rule-fixtures.ts';
import { RULE_STORIES, RULES_OUTSIDE_APPLY } from './rule-stories.ts';

const SECOND_TASK_FOR_A_KEY = join(FIXTURES, '0.12.0/rules/undoingCountsAsEnded-key.tar.gz');

async function readState(folder: string, directory: string) {
  const dump = (await dumpDirectory(join(folder, directory))) as Record<string, object>;
  const { replayed, ...state } = dump;
  return { state, hasReplayed: (replayed as string[]).length > 0 };
}

t.test('each rule has a story in rule-stories.ts, or is not read by apply', async (t) => {
  const covered = [...Object.keys(RULE_STORIES), ...Object.keys(RULES_OUTSIDE_APPLY)];
  t.same(covered.sort(), Object.keys(RULES).sort(), 'see test/README.md');
  for (const path of Object.values(RULES_OUTSIDE_APPLY))
    t.ok(existsSync(join(packageRoot(), path)), path);
});

t.test('no fixture has lost its rule or its story', async (t) => {
  const files = readdirSync(FIXTURES, { recursive: true, encoding: 'utf8' })
    .filter((name) => name.includes('/rules/'))
    .map((name) => join(FIXTURES, name));
  const expected = listRuleFixtures().map(({ path }) => path);
  t.same(files.sort(), expected.sort());
});

for (const { rule, story, release, path } of listRuleFixtures())
  t.test(`${rule}, ${story}: the log of ${release} is applied under the old rule`, async (t) => {
    const folder = unpack(t, path);
    const stored = await readState(folder, 'stopped');
    const replayed = await readState(folder, 'killed');
    t.same([stored.hasReplayed, replayed.hasReplayed], [false, true]);
    t.same(replayed.state, stored.state);

    const since = RULES[rule];
    Object.assign(RULES, { [rule]: 0 });
    t.teardown(() => void Object.assign(RULES, { [rule]: since }));
    const ungated = await readState(folder, 'killed');
    t.notSame(ungated.state, stored.state, 'the new rule would have reached another state');
  });

t.test('a salvage replays an old log under the old rule', async (t) => {
  const folder = unpack(t, SECOND_TASK_FOR_A_KEY);
  const directories = ['--data-dir', join(folder, 'killed'), '--salvage-to', join(folder, 'new')];
  t.match(await cli(t, ['recover', ...directories, '--yes']), { code: 0 });

  const { state } = await readState(folder, 'new');
  t.same(Object.keys(state['tasks'] ?? {}), ['a']);
});

t.test('a manager that joins after the upgrade replays the old log alike', async (t) => {
  const first = await startManager(t, 'm1', join(unpack(t, SECOND_TASK_FOR_A_KEY), 'stopped'));
  const client = new QuorateClient({ managers: [first.address] });
  t.teardown(() => client.close());
  await client.cluster.finishUpgrade();
  t.match(await client.cluster.get(), { clusterVersion: { number: getNewestVersion(VERSIONS) } });

  const directory = temporary(t);
  t.match(await cli(t, ['join', first.address, '--data-dir', directory]), { code: 0 });
  const second = await startManager(t, 'm2', directory);

  const isComplete = async () => {
    const { managers } = await client.cluster.get();
    const verification = managers.length === 2 && (await client.cluster.verify());
    return verification && verification.outcome !== 'incomplete' && verification;
  };
  const describe = () => first.stderr() + second.stderr();
  t.equal((await waitFor('both digests', isComplete, describe)).outcome, 'consistent');
});
