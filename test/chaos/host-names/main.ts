/**
 * Runs real managers, a worker and a name server in namespaces (README.md).
 *
 *   SEEDS=1..30 node dist/test/chaos/host-names/main.js     the seeds
 *   node dist/test/chaos/host-names/main.js stories         all fixed stories
 *   node dist/test/chaos/host-names/main.js debian 7        one story and one seed
 */
import { spawn, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { CANNOT_RUN } from '../../runner/checks/part.js';
import { getSeeds } from '../../support/simulated/seeds.js';
import { collectOutput } from './cluster.js';
import { runSeed } from './seed.js';
import { STORIES } from './stories.js';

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
  console.log(`To repeat the others: node dist/test/chaos/host-names/main.js ${failed.join(' ')}`);
  process.exitCode = 1;
}

const args = process.argv.slice(2);
if (args[0] === '--inside') await runInside(args[1] as string, args[2] as string);
else if (args[0] === 'stories') await runAll(Object.keys(STORIES));
else await runAll(args.length > 0 ? args : getSeeds(process.env['SEEDS'] ?? '1..30').map(String));
