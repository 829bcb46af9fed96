/**
 * Tests the mutation harness. `make check ONLY=mutants MEMBER=known-bugs` runs all mutants. A mutant is a planted
 * bug, written as `mutant(id, why, file, find, replace, ...checkers)`. A checker, such as a unit
 * test, "kills" the mutant by failing. If all checkers stay green, the mutant survives.
 */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t, { type Test } from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';
import { slow } from '../support/slow.ts';
import { campaign, faultsOf } from './campaign.ts';
import { type Mutant, mutant, unit } from './mutant.ts';
import { MUTANTS } from './mutants.ts';

t.setTimeout(300_000);

/** Any existing test would do. `unit` finds a test by the beginning of its title. */
const RAFT_TEST = unit('A24 figure 8');
const FEW = ['lead-before-own-vote-durable', 'stale-epoch-accepted'];

/** With `control`, the checkers also run without any mutant. */
function run(
  t: Test,
  mutants: readonly Mutant[],
  { control = false } = {},
): ReturnType<typeof campaign> {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-mutants-'));
  t.teardown(() => rmSync(directory, { recursive: true, force: true }));
  return campaign(mutants, {
    directory,
    jobs: 1,
    every: false,
    control,
    log: (line) => t.comment(line),
  });
}

t.test('every mutant applies: its text occurs exactly once, and its checkers exist', async (t) => {
  t.same(faultsOf(MUTANTS), []);
  t.ok(MUTANTS.length >= 30, `${MUTANTS.length} mutants`);
});

slow.test(
  'a few mutants are killed by the checkers they name, and the same checkers are green without them',
  { timeout: 240_000 },
  async (t) => {
    // Skip the simulation, which is slow. `make check ONLY=mutants MEMBER=known-bugs` runs it.
    const few = FEW.map((id) => MUTANTS.find((mutant) => mutant.id === id) as Mutant).map(
      (chosen) => ({
        ...chosen,
        checkers: chosen.checkers.filter((checker) => checker.kind !== 'sim'),
      }),
    );
    const before = few.flatMap(({ edits }) =>
      edits.map(({ file }) => readFileSync(join(packageRoot(), file), 'utf8')),
    );
    const { control, results, survivors } = await run(t, few, { control: true });
    t.same(survivors, []);
    t.ok(control.length >= FEW.length && control.every(({ kind }) => kind === 'green'));
    t.ok(results.every((result) => result.killedBy !== null && result.asked.at(-1)?.text !== ''));
    t.same(
      few.flatMap(({ edits }) =>
        edits.map(({ file }) => readFileSync(join(packageRoot(), file), 'utf8')),
      ),
      before,
      'the sources are unchanged',
    );
  },
);

slow.test(
  'a mutant that no checker detects is reported as a survivor',
  { timeout: 120_000 },
  async (t) => {
    const harmless = mutant(
      'harmless',
      'other words',
      'raft/leader.ts',
      "'nothing was proposed'",
      "'there was nothing'",
      RAFT_TEST,
    );
    const { survivors, results } = await run(t, [harmless]);
    t.same(survivors, ['harmless']);
    t.match(results, [{ killedBy: null, asked: [{ kind: 'green' }] }]);
  },
);

t.test(
  'a mutant whose code or checker no longer exists is reported before anything runs',
  async (t) => {
    const wrong = [
      mutant('gone', '', 'raft/leader.ts', 'no such text', '', RAFT_TEST),
      mutant('twice', '', 'raft/leader.ts', 'state', '', RAFT_TEST),
      mutant(
        'same',
        '',
        'raft/leader.ts',
        "'nothing was proposed'",
        "'nothing was proposed'",
        RAFT_TEST,
      ),
      mutant(
        'nobody',
        '',
        'raft/leader.ts',
        "'nothing was proposed'",
        "'x'",
        unit('no test is called so'),
      ),
      mutant('several', '', 'raft/leader.ts', "'nothing was proposed'", "'x'", unit('A')),
      mutant('unasked', '', 'raft/leader.ts', "'nothing was proposed'", "'x'"),
    ];
    const faults = faultsOf(wrong);
    t.equal(faults.length, wrong.length);
    t.match(
      faults.join('\n'),
      /gone does not apply any more.*0 times[\s\S]*twice does not apply any more[\s\S]*same changes nothing[\s\S]*begins 0[\s\S]*begins [1-9][\s\S]*unasked names no checker/,
    );
    await t.rejects(run(t, wrong), { message: /gone does not apply any more/ });
  },
);

slow.test('a mutant that does not compile is reported as such', { timeout: 60_000 }, async (t) => {
  const broken = mutant(
    'broken',
    '',
    'raft/leader.ts',
    "return ignored('nothing was proposed');",
    'return return;',
    RAFT_TEST,
  );
  await t.rejects(run(t, [broken]), { message: /broken does not compile/ });
});
