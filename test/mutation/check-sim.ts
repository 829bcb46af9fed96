import type { ProfileName } from '../simulation/profiles.ts';
import { runSeed } from '../simulation/run.ts';

/**
 * A child process of the mutation run. Runs seeds 1..n of a profile until a checker fails. The last
 * line of output names that checker.
 */
const [profile, seeds] = process.argv.slice(2) as [ProfileName, string];

let report: { named: string | null; text: string } = { named: null, text: `${seeds} seeds` };
for (let seed = 1; seed <= Number(seeds) && report.named === null; seed += 1) {
  const { failure } = await runSeed(seed, { profile, faultsMs: 8000 });
  if (failure !== null)
    report = { named: failure.checker, text: `seed ${seed}: ${failure.message.slice(0, 200)}` };
}

process.stdout.write(`${JSON.stringify(report)}\n`);
