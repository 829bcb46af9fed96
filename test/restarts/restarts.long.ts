import t from '../exact-tap.js';
import { getSeeds } from '../sim/seeds.js';
import { Coverage, runSeed } from './run.js';

t.setTimeout(0);

const SEEDS = process.env['SEEDS'] ?? '1..50';
const ROUNDS = Number(process.env['ROUNDS'] ?? '200');

t.test(`no restart shows in the state, with SEEDS=${SEEDS} ROUNDS=${ROUNDS}`, async (t) => {
  const coverage = new Coverage();
  for (const seed of getSeeds(SEEDS))
    await t.resolves(runSeed(seed, ROUNDS, coverage), `seed ${seed}`);
  // A replay of a few seeds cannot reach everything.
  if (coverage.entries > 3000) t.same(coverage.missingCommands, [], 'every command was applied');
  t.comment(`${coverage.entries} entries`);
});
