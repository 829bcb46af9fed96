/**
 * The simulation has no host names or addresses, so this check runs real managers, a worker and a
 * name server in namespaces. It needs root, `ip` and `nft`.
 *
 *   SEEDS=1..30 node test/chaos/host-names/main.ts     the seeds
 *   node test/chaos/host-names/main.ts stories         all fixed stories
 *   node test/chaos/host-names/main.ts debian 7        one story and one seed
 *
 * A seed chooses three or five managers, IPv4 or IPv6 alone, TLS or plain HTTP, and names or IP
 * addresses. In each of five rounds, it changes addresses, makes names slow, wrong or absent,
 * blocks ports, separates two followers, or restarts managers. These promises must hold 30 s after
 * each change:
 *
 * - If a majority of the managers can reach each other in both directions, there is a leader.
 * - A manager accepts a write if it can reach the leader's API and peer port, and the leader can
 *   reach its peer port.
 *
 * After each round, the seed asks `ok-to-stop` about one manager, which is usually the leader. If
 * the stop is allowed, the seed stops that manager, and a leader must accept a write within 30 s.
 * The stop must be allowed if a majority of the other managers can reach each other and the leader.
 *
 * At the end, everything is repaired, and every acknowledged task must have succeeded.
 *
 * A seed repeats its faults, but not their timing or who leads. A run that fails prints its faults,
 * and names a folder with the log of each machine. `JOBS` sets how many runs share the machine, and
 * `BUILD` names the folder of another build to test.
 */
import { spawn, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { CANNOT_RUN } from '../../runner/checks/part.ts';
import { getSeeds } from '../../support/simulated/seeds.ts';
import { collectOutput } from './cluster.ts';
import { runSeed } from './seed.ts';
import { STORIES } from './stories.ts';

/** When the first process in these namespaces ends, the kernel removes everything else in them. */
const NAMESPACES = ['--pid', '--mount', '--net', '--fork', '--kill-child', '--mount-proc'];
/** A run mostly waits, so several runs can share a core. */
const JOBS = Number(process.env['JOBS'] ?? 5);

/** `name` is a seed, or the name of a story. */
async function runInside(name: string, directory: string): Promise<never> {
  const note = (text: string): void => console.log(`  ${new Date().toISOString()} ${text}`);
  try {
    await (STORIES[name]?.(directory) ?? runSeed(Number(name), directory, note));
    process.exit(0);
  } catch (error) {
    note(String(error));
    process.exit(1);
  }
}

/** Resolves with whether the run has passed. A run that has failed keeps its logs. */
async function runInNamespaces(name: string): Promise<boolean> {
  const directory = mkdtempSync(join(tmpdir(), `quorate-names-${name}-`));
  const command = [process.execPath, import.meta.filename, '--inside', name, directory];
  const { code, output } = await collectOutput(spawn('unshare', [...NAMESPACES, ...command]));

  const hasPassed = code === 0;
  console.log(`${name}: ${hasPassed ? 'passed' : `FAILED, with logs in ${directory}`}\n${output}`);
  if (hasPassed) rmSync(directory, { recursive: true });
  return hasPassed;
}

async function runAll(names: readonly string[]): Promise<void> {
  if (spawnSync('unshare', [...NAMESPACES, 'nft', 'list', 'ruleset']).status !== 0) {
    console.error('this check needs nftables, and the right to create namespaces');
    process.exit(CANNOT_RUN);
  }

  const waiting = [...names];
  const failed: string[] = [];
  const work = async (): Promise<void> => {
    for (let name = waiting.shift(); name !== undefined; name = waiting.shift())
      if (!(await runInNamespaces(name))) failed.push(name);
  };
  await Promise.all(Array.from({ length: JOBS }, work));

  console.log(`${names.length - failed.length} of ${names.length} runs have passed`);
  if (failed.length === 0) return;
  console.log(`To repeat the others: node test/chaos/host-names/main.ts ${failed.join(' ')}`);
  process.exitCode = 1;
}

const args = process.argv.slice(2);
if (args[0] === '--inside') await runInside(args[1] as string, args[2] as string);
else if (args[0] === 'stories') await runAll(Object.keys(STORIES));
else await runAll(args.length > 0 ? args : getSeeds(process.env['SEEDS'] ?? '1..30').map(String));
