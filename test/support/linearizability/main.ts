import { readHistory } from './history.ts';
import { judge } from './judge.ts';

/**
 * Checks a history file: node test/support/linearizability/main.ts history.jsonl. Exits with 1
 * if it is not linearizable.
 */
const [path] = process.argv.slice(2);
if (path === undefined) {
  process.stderr.write('usage: node test/support/linearizability/main.ts HISTORY.jsonl\n');
  process.exitCode = 2;
} else {
  const startedMs = performance.now();
  try {
    const { faults, ...figures } = judge(await readHistory(path));
    for (const fault of faults) process.stdout.write(`${fault}\n`);
    const output = Object.entries(figures)
      .map(([name, value]) => `${value} ${name}`)
      .join(', ');
    process.stdout.write(
      `${faults.length === 0 ? 'linearizable' : 'NOT LINEARIZABLE'}: ${output}; ${((performance.now() - startedMs) / 1000).toFixed(1)} s\n`,
    );
    process.exitCode = faults.length === 0 ? 0 : 1;
  } catch (error) {
    process.stderr.write(`error: ${(error as Error).message}\n`);
    process.exitCode = 2;
  }
}
