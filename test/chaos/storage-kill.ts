import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { fraction, type Random } from '../../src/shared/random.ts';
import { openLevelStorage } from '../../storage/level-storage.ts';
import { OPTIONS, seeded } from '../support/storage/builders.ts';
import { draw, Model, modelOf, picture } from '../support/storage/reference-model.ts';

/**
 * A child process writes batches and reports the acknowledged ones. It gets SIGKILL at a random
 * moment, sometimes while opening. The disk must then hold exactly the acknowledged batches, plus
 * at most the one in flight. All cycles use the same directory.
 *
 *   node storage-kill.ts [cycles] [seed]      (or CYCLES, SEED)
 */
export interface CrashReport {
  readonly cycles: number;
  readonly writes: number;
  /** Batches found on disk that were never acknowledged. At most one per cycle is allowed. */
  readonly unacknowledged: number;
  readonly killedWhileOpening: number;
  readonly ms: number;
}

const CHILD = join(import.meta.dirname, 'storage-kill-child.ts');
/** Passed instead of a directory, so that the child opens nothing. */
const NOWHERE = '-';
const OPENING_MS = 90;
/**
 * The maximum number of batches to wait for before the kill. Counting batches rather than time lets
 * a slow disk write some too.
 */
const MAX_WRITES = 8;
const WRITING_MS = 20;

/** `neverOpens`: the process is killed before it has touched the directory, however fast it is. */
export async function runStorageKill(
  cycles: number,
  seed: number,
  progress: (line: string) => void,
  neverOpens = false,
): Promise<CrashReport> {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-kill-'));
  const random = seeded(seed);
  const from = performance.now();
  let model = new Model();
  let unacknowledged = 0;
  let killedWhileOpening = 0;

  try {
    const directory = join(folder, 'data');
    for (let cycle = 1; cycle <= cycles; cycle += 1) {
      const { acknowledged, opened } = await writeUntilKilled(
        neverOpens ? NOWHERE : directory,
        seed,
        model.writes,
        random,
      );
      if (!opened) killedWhileOpening += 1;

      // Sometimes a copy is read, so that the next process finds the directory as the killed one
      // left it.
      const wantsCopy = random.uint32() % 2 === 0;
      // The first process may be killed before it has made the directory.
      const copy = wantsCopy && existsSync(directory) ? join(folder, 'copy') : null;
      if (copy !== null) cpSync(directory, copy, { recursive: true });
      const found = await readBack(copy ?? directory);
      if (copy !== null) rmSync(copy, { recursive: true });

      const where = `SEED=${seed}, cycle ${cycle}: acknowledged ${acknowledged}, found ${found.writes}`;
      if (found.writes < acknowledged) throw new Error(`${where}: acknowledged batches are lost`);
      if (found.writes > acknowledged + 1)
        throw new Error(`${where}: more than one unacknowledged batch is on disk`);

      while (model.writes < found.writes)
        model = draw(model, seeded(seed + model.writes), true).after;
      // A torn batch is dropped, but its term and vote stay
      // (docs/decisions/cluster.md#torn-writes).
      const { term, vote } = draw(model, seeded(seed + model.writes), true).after;
      if (
        found.writes === acknowledged &&
        found.picture.term === term &&
        found.picture.vote === vote
      )
        Object.assign(model, { term, vote });
      if (!isDeepStrictEqual(found.picture, model.picture()))
        throw new Error(
          `${where}: the content differs: found ${JSON.stringify(found.picture)}, expected ${JSON.stringify(model.picture())}`,
        );

      unacknowledged += found.writes - acknowledged;
      if (cycle % 25 === 0 || cycle === cycles) {
        progress(
          `storage-kill: ${cycle}/${cycles} cycles, ${model.writes} batches, ${unacknowledged} unacknowledged survived, ${killedWhileOpening} killed while opening, ${Math.round((performance.now() - from) / cycle)} ms a cycle`,
        );
      }
    }

    return {
      cycles,
      writes: model.writes,
      unacknowledged,
      killedWhileOpening,
      ms: performance.now() - from,
    };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** The number of the last acknowledged batch, `before` if there was none. */
async function writeUntilKilled(
  directory: string,
  seed: number,
  before: number,
  random: Random,
): Promise<{ readonly acknowledged: number; readonly opened: boolean }> {
  const child = spawn(process.execPath, [CHILD, directory, String(seed)], {
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const gone = once(child, 'close') as Promise<[number | null, NodeJS.Signals | null]>;
  const out = collect(child);

  const whileOpening = random.uint32() % 4 === 0;
  if (!whileOpening)
    await Promise.race([out.lines(1 + (random.uint32() % (MAX_WRITES + 1))), gone]);
  await new Promise((done) => {
    setTimeout(done, fraction(random) * (whileOpening ? OPENING_MS : WRITING_MS));
  });

  child.kill('SIGKILL');
  const [code, signal] = await gone;
  if (signal !== 'SIGKILL')
    throw new Error(
      `SEED=${seed}: the writing process ended by itself (${code ?? signal}) after ${before} batches: ${out.errors()}`,
    );

  const lines = out.text().split('\n').slice(0, -1);
  return {
    acknowledged: lines.length > 1 ? Number(lines.at(-1)) : before,
    opened: lines.length > 0,
  };
}

function collect(child: ChildProcess): {
  lines(count: number): Promise<void>;
  text(): string;
  errors(): string;
} {
  let text = '';
  let errors = '';
  let received: () => void = () => {};
  child.stderr?.setEncoding('utf8').on('data', (data: string) => {
    errors += data;
  });
  child.stdout?.setEncoding('utf8').on('data', (data: string) => {
    text += data;
    received();
  });

  const lines = (count: number): Promise<void> =>
    new Promise((done) => {
      received = () => {
        if (text.split('\n').length > count) done();
      };
      received();
    });
  return { lines, text: () => text, errors: () => errors };
}

async function readBack(directory: string) {
  const storage = await openLevelStorage({ ...OPTIONS, directory });
  try {
    return { writes: (await modelOf(storage)).writes, picture: await picture(storage) };
  } finally {
    await storage.close();
  }
}

if (process.argv[1] === import.meta.filename) {
  const cycles = Number(process.argv[2] ?? process.env['CYCLES'] ?? 300);
  const seed = Number(process.argv[3] ?? process.env['SEED'] ?? Date.now() % 1_000_000);
  console.log(`storage-kill: SEED=${seed}, ${cycles} cycles`);
  const { ms, ...figures } = await runStorageKill(cycles, seed, (line) => console.log(line));
  console.log(
    `storage-kill: ok, ${JSON.stringify({ ...figures, msPerCycle: Math.round(ms / cycles) })}`,
  );
}
