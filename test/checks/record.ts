/**
 * The record of which parts have passed on which code.
 *
 * Every run of a part is appended to a file in `.out`, so an interrupted run loses nothing, and two
 * runners can work at once. `make check SAVE=1` copies the runs on the current code to a file in
 * `records/`, which a release commits. The runner reads both files.
 */
import { appendFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';

export interface Run {
  readonly part: string;
  /** See `hashPart`. */
  readonly hash: string;
  /** An ISO 8601 date. */
  readonly startedAt: string;
  readonly seconds: number;
  readonly outcome: 'passed' | 'failed' | 'skipped';
  /** Why the part has failed or was skipped. */
  readonly why?: string;
  /** The seeds that the part was given, or else the seeds that the part has printed. */
  readonly seeds?: string;
  /** The tests that a part has skipped although it passed, each with its reason. */
  readonly skippedTests?: readonly string[];
}

/** The file that a release commits. */
interface SavedRecord {
  /** A person writes these: for the name of a part, why the release goes out without its pass. */
  readonly reasons: Readonly<Record<string, string>>;
  readonly runs: readonly Run[];
}

export class CheckRecord {
  readonly #localFile: string;
  readonly #savedFile: string;
  /** Oldest first. */
  readonly #runs: Run[];
  readonly reasons: SavedRecord['reasons'];

  constructor(localFile: string, savedFile: string) {
    this.#localFile = localFile;
    this.#savedFile = savedFile;
    const saved: SavedRecord = existsSync(savedFile)
      ? JSON.parse(readFileSync(savedFile, 'utf8'))
      : { reasons: {}, runs: [] };
    const all = [...saved.runs, ...readRuns(localFile)];
    const distinct = new Map(all.map((run) => [`${run.startedAt} ${run.part}`, run]));
    this.#runs = [...distinct.values()].sort((a, b) => a.startedAt.localeCompare(b.startedAt));
    this.reasons = saved.reasons;
  }

  add(run: Run): void {
    this.#runs.push(run);
    mkdirSync(dirname(this.#localFile), { recursive: true });
    // The line break comes first, in case a crash has cut off the line before.
    appendFileSync(this.#localFile, `\n${JSON.stringify(run)}`);
  }

  /** The runs of a part on the code with this hash, oldest first. */
  listRuns(part: string, hash: string): Run[] {
    return this.#runs.filter((run) => run.part === part && run.hash === hash);
  }

  /** How long the part took when it last passed on any code, or null if it has never passed. */
  getSeconds(part: string): number | null {
    const run = this.#runs.findLast((each) => each.part === part && each.outcome === 'passed');
    return run?.seconds ?? null;
  }

  /**
   * Writes the file that a release commits. `hashes` maps each part to the hash of the current code.
   * The file also keeps each part's last pass on other code, so that its duration is known.
   */
  save(hashes: ReadonlyMap<string, string>): void {
    const isLastPass = (run: Run): boolean =>
      hashes.has(run.part) &&
      run === this.#runs.findLast(({ part, outcome }) => part === run.part && outcome === 'passed');
    const runs = this.#runs.filter((run) => hashes.get(run.part) === run.hash || isLastPass(run));
    const saved: SavedRecord = { reasons: this.reasons, runs };
    mkdirSync(dirname(this.#savedFile), { recursive: true });
    writeFileSync(this.#savedFile, `${JSON.stringify(saved, null, 2)}\n`);
  }
}

function readRuns(file: string): Run[] {
  if (!existsSync(file)) return [];
  return readFileSync(file, 'utf8')
    .split('\n')
    .flatMap((line) => {
      try {
        return [JSON.parse(line) as Run];
      } catch {
        // The line is empty, or a crash has cut it off. That part will simply run again.
        return [];
      }
    });
}

/** Returns the pass that counts, or null. A failure after a pass takes that pass back. */
export function findPass(runs: readonly Run[]): Run | null {
  const last = runs.findLast(({ outcome }) => outcome !== 'skipped');
  return last?.outcome === 'passed' ? last : null;
}

/** Says in a few words what the runs of one part on one code have shown. */
export function describeRuns(runs: readonly Run[]): string {
  const pass = findPass(runs);
  if (pass === null) {
    const last = runs.findLast(({ outcome }) => outcome === 'failed') ?? runs.at(-1);
    return last === undefined ? 'not run' : `${last.outcome}: ${last.why}`;
  }
  const failures = runs.filter(({ outcome }) => outcome === 'failed').length;
  const skipped = pass.skippedTests?.length ?? 0;
  return [
    'passed',
    ...(failures > 0 ? [`after ${failures} failed ${failures === 1 ? 'run' : 'runs'}`] : []),
    ...(skipped > 0 ? [`with ${skipped} skipped ${skipped === 1 ? 'test' : 'tests'}`] : []),
  ].join(' ');
}
