import t from '../support/exact-tap.ts';
import { runPrograms } from './programs.ts';

const seed = Number(process.env['SEED'] ?? Date.now() % 1_000_000);
const programs = Number(process.env['PROGRAMS'] ?? 25);
t.setTimeout(300_000 + programs * 2000);

t.test(
  'random programs leave no processes behind, and their results are reported correctly',
  async (t) => {
    t.comment(`SEED=${seed} PROGRAMS=${programs}`);
    // `runPrograms` makes the checks of the title, and throws at a violation. `ends` counts the
    // programs by the way in which they ended.
    const { ends } = await runPrograms(programs, seed, (line) => t.comment(line));

    t.equal(
      Object.values(ends).reduce((sum, count) => sum + count, 0),
      programs,
    );
  },
);
