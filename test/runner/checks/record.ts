/**
 * The record of what each part has shown, and on which commit.
 *
 * Every run of a part is appended to a file in `.out`, so an interrupted run loses nothing, and two
 * runners can work at once. `make check SAVE=1` copies the runs to a file in `records/`,
 * which a release commits. The runner reads the local file and the files of all releases.
 */
import {
  appendFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';

/** How a part was run. */
export interface Setup {
  /** The version of Node.js, such as `24.21.0`. */
  readonly node?: string;
  /** Set if the part has a full size, and ran at its usual size. */
  readonly isSmall?: true;
  /** What a person has changed, such as `TAP_GREP=/update/`. Such a run is no pass of the part. */
  readonly narrowedBy?: string;
}

export interface Run extends Setup {
  readonly part: string;
  /** The version in package.json. */
  readonly release: string;
  /** See `describeHead`. */
  readonly commit?: string;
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
  readonly runs: readonly Omit<Run, 'release'>[];
}

const readSaved = (file: string): SavedRecord => JSON.parse(readFileSync(file, 'utf8'));

export class CheckRecord {
  /** The release that is being made. The reasons of earlier releases do not apply to it. */
  readonly release: string;
  readonly reasons: SavedRecord['reasons'];
  readonly savedFile: string;
  readonly #localFile: string;
  /** Oldest first. */
  readonly #runs: Run[];

  constructor(localFile: string, savedFolder: string, release: string) {
    this.release = release;
    this.#localFile = localFile;
    this.savedFile = join(savedFolder, `${release}.json`);
    this.reasons = existsSync(this.savedFile) ? readSaved(this.savedFile).reasons : {};

    const files = readdirSync(savedFolder).filter((name) => name.endsWith('.json'));
    const saved = files.flatMap((name) =>
      readSaved(join(savedFolder, name)).runs.map((run) => ({
        ...run,
        release: basename(name, '.json'),
      })),
    );
    const local = readRuns(localFile);
    const distinct = new Map(
      [...saved, ...local].map((run) => [`${run.startedAt} ${run.part}`, run]),
    );
    this.#runs = [...distinct.values()].sort((a, b) => a.startedAt.localeCompare(b.startedAt));
  }

  add(run: Run): void {
    this.#runs.push(run);
    mkdirSync(dirname(this.#localFile), { recursive: true });
    // The line break comes first, in case a crash has cut off the line before.
    appendFileSync(this.#localFile, `\n${JSON.stringify(run)}`);
  }

  /** The runs of a part, oldest first. */
  listRuns(part: string): Run[] {
    return this.#runs.filter((run) => run.part === part);
  }

  /** The newest pass of the whole part, on any commit. */
  findPass(part: string): Run | undefined {
    return this.listRuns(part).findLast((run) => run.outcome === 'passed' && !run.narrowedBy);
  }

  /** The newest failure of a part that no later pass has made up for. */
  findOpenFailure(part: string): Run | undefined {
    const runs = this.listRuns(part);
    return runs.findLast(
      (run, at) =>
        run.outcome === 'failed' && !runs.slice(at).some((later) => isPassOf(later, run)),
    );
  }

  /** Writes the runs of this release to the file that the release commits. */
  save(): void {
    const runs = this.#runs
      .filter((run) => run.release === this.release)
      .map(({ release: _, ...run }) => run);
    const saved: SavedRecord = { reasons: this.reasons, runs };
    writeFileSync(this.savedFile, `${JSON.stringify(saved, null, 2)}\n`);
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

/** Returns 24 for a run on Node.js 24.21.0. */
export const getNodeRelease = ({ node }: Setup): number | null =>
  node === undefined ? null : Number.parseInt(node, 10);

/**
 * Whether a run shows that the part passes with a setup. For example, a pass at the usual size says
 * nothing about the full size, and a pass on Node.js 20 says nothing about Node.js 24.
 */
export function isPassOf(run: Run, setup: Setup): boolean {
  const isLargeEnough = !run.isSmall || setup.isSmall === true;
  const hasSameNode = setup.node === undefined || getNodeRelease(run) === getNodeRelease(setup);
  const hasSameCases = run.narrowedBy === undefined || run.narrowedBy === setup.narrowedBy;
  return run.outcome === 'passed' && isLargeEnough && hasSameNode && hasSameCases;
}
