/**
 * A process writes batches to the real storage, and is killed at a random moment of each cycle.
 * `runStorageKill` then reads the storage, and throws if an acknowledged batch is missing.
 */
import t from '../support/exact-tap.ts';
import { runStorageKill } from './storage-kill.ts';

const seed = Number(process.env['SEED'] ?? Date.now() % 1_000_000);
const cycles = Number(process.env['CYCLES'] ?? 8);
// tap gives a whole file 30 s.
t.setTimeout(120_000 + cycles * 10_000);

t.test('kill -9 at any moment loses no acknowledged batch', async (t) => {
  t.comment(`SEED=${seed} CYCLES=${cycles}`);
  const report = await runStorageKill(cycles, seed, (line) => t.comment(line));

  t.equal(report.cycles, cycles);
  t.ok(report.writes > cycles, `${report.writes} batches`);
});

t.test(
  'a process that is killed before it has made its directory has written nothing',
  async (t) => {
    // This seed first kills the process while it opens, then reads a copy.
    const neverOpens = true;
    const report = await runStorageKill(1, 586961, (line) => t.comment(line), neverOpens);

    t.equal(report.writes, 0);
    t.equal(report.killedWhileOpening, 1);
  },
);
