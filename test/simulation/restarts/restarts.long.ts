/** The long form of restarts.slow.test.ts: random calls with many seeds. See ../README.md. */

import t from '../../support/exact-tap.ts';
import { importFromBuild } from '../../support/other-build.ts';
import { getSeeds } from '../../support/simulated/seeds.ts';
import { Coverage, runSeed } from './run.ts';

t.setTimeout(0);

const SEEDS = process.env['SEEDS'] ?? '1..50';
const ROUNDS = Number(process.env['ROUNDS'] ?? '200');
/** The folder of an earlier build, which must then apply its cluster versions as this build does. */
const BASE = process.env['BASE_BUILD'];

const previousBuild =
  BASE === undefined
    ? undefined
    : {
        ...(await importFromBuild<typeof import('../../../src/manager/replica/state-machine.ts')>(
          BASE,
          'src/manager/replica/state-machine.ts',
        )),
        ...(await importFromBuild<typeof import('../../../src/manager/replica/digest.ts')>(
          BASE,
          'src/manager/replica/digest.ts',
        )),
        ...(await importFromBuild<typeof import('../../../src/model/versions.ts')>(
          BASE,
          'src/model/versions.ts',
        )),
      };

t.test(`no restart shows in the state, with SEEDS=${SEEDS} ROUNDS=${ROUNDS}`, async (t) => {
  const coverage = new Coverage();
  for (const seed of getSeeds(SEEDS))
    await t.resolves(runSeed(seed, ROUNDS, coverage, previousBuild), `seed ${seed}`);

  // A replay of a few seeds cannot reach everything.
  const isLongRun = coverage.entries > 3000;
  if (isLongRun) t.same(coverage.missingCommands, [], 'every command was applied');
  // Beside an earlier build, most rounds run at an older cluster version, which may lack new
  // fields.
  if (isLongRun && previousBuild === undefined)
    t.same([...coverage.missingFields], [], 'every new field was applied');
  t.comment(`${coverage.entries} entries`);
});
