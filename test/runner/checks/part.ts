/** How a check declares itself. The parts are listed beside their tests, in files named `checks.ts`. */

/**
 * When a part runs: on every push (`ci`), once on each release candidate (`gate`), or when the part
 * has waited longer than the others (`rotation`).
 */
export const TIERS = ['ci', 'gate', 'rotation'] as const;
export type Tier = (typeof TIERS)[number];

export type Command = readonly [program: string, ...args: string[]];

/**
 * One part of `make check`, which has one outcome in the record. A part either lists its members,
 * which run in turn, or has the fields of its only member.
 */
export type Part = PartHeading & (Member | { readonly members: readonly Member[] });

export interface PartHeading {
  /** `make check ONLY=name` runs this part alone. */
  readonly name: string;
  /** What the part shows, in one sentence. */
  readonly what: string;
  readonly tier: Tier;
  /**
   * The name of a part that mostly waits. If both parts are to run, this part will run at the same
   * time with the lowest priority, so its verdict must not depend on its speed.
   */
  readonly runsBeside?: string;
}

/** A program that runs in the package's folder, prints its seeds, and exits with 0 if it has passed. */
export interface Member {
  /** `make check ONLY=part MEMBER=name` runs this member alone. */
  readonly name: string;
  /** What the member shows, in one sentence. */
  readonly what: string;
  /**
   * The folders and files that are the subject, such as `src/worker/volumes`. After a change
   * in one of them, or in a file that the command names, `make check SINCE=revision` runs the part.
   * A folder does not include its Markdown pages, so name a page by itself, or use `ALL_PAGES`.
   * Only the parts of the tier `ci` can omit this field, because they concern every change of code.
   */
  readonly guards?: readonly string[];
  readonly command: Command;
  readonly env?: Readonly<Record<string, string>>;
  /** What the machine must have, in the terms of tools.ts. Without one of these, the member is skipped. */
  readonly tools?: readonly string[];
  /**
   * What only some of the tests need. Without one of these tools, the other tests still run,
   * but the part is recorded as skipped.
   */
  readonly toolsOfSomeTests?: readonly string[];
  /** Further environment variables with which a person can narrow or change this member. */
  readonly variables?: readonly string[];
  /** The fixed seeds that the program gets in the variable SEEDS, such as `1..120`. */
  readonly seeds?: string;
  /**
   * Makes the member a fuzzer. The runner first repeats the seeds that have failed before. It then
   * starts the command again and again with new seeds, until the minutes are over.
   */
  readonly fuzzing?: { readonly minutes: number; readonly seedsPerRound: number };
}

export const listMembers = (part: Part): readonly Member[] =>
  'members' in part ? part.members : [part];

/** Returns a copy of a part in which each member has been changed. */
export const changeMembers = (part: Part, change: (member: Member) => Member): Part =>
  'members' in part ? { ...part, members: part.members.map(change) } : { ...part, ...change(part) };

/** Names a member among the members of all parts, as in `simulation/disks` or `soak`. */
export const getFullName = (part: Part, member: Member): string =>
  'members' in part ? `${part.name}/${member.name}` : part.name;

/** In `guards`, this stands for every page of the documentation. */
export const ALL_PAGES = '*.md';

/** Raft, the storage and the state machine. A change here repeats the simulations and the upgrade. */
export const REPLICATION = ['raft', 'storage', 'src/cluster', 'src/model', 'src/manager/replica'];

/** The guards of a part that any change of the product can break. */
export const PRODUCT = ['src', 'raft', 'storage', 'system'];

/**
 * Chooses between the usual size and the full size, which the rotation runs. If a part has found a
 * fault at some size, its usual size must not be smaller than that.
 */
export type Size = (usual: number, full: number) => string;

/** What each `checks.ts` exports under the name `listParts`. */
export type ListParts = (size: Size) => readonly Part[];

/**
 * The exit code of a part that finds out by itself that this machine cannot run it. The last line
 * that the part writes to stderr is the reason.
 */
export const CANNOT_RUN = 77;

/**
 * Returns the command that runs test files, which are named from `test/` and without `.ts`, as in
 * `e2e/proxies/https.long`. The timeout only catches hangs.
 */
export const runTests = (
  files: readonly string[],
  { timeoutMinutes = 15, concurrency = 1 } = {},
): Command => [
  'node',
  '--test',
  '--test-reporter=./test/runner/reporter.ts',
  `--test-timeout=${timeoutMinutes * 60_000}`,
  `--test-concurrency=${concurrency}`,
  ...files.map((file) => `test/${file}.ts`),
];

/** Returns the command that runs a program in `test/`, as in `runProgram('chaos/aging', '8')`. */
export const runProgram = (file: string, ...args: string[]): Command => [
  'node',
  `test/${file}.ts`,
  ...args,
];

/**
 * When the jobs of .ci/run share two cores, the simulations run a third of their fixed seeds to save
 * time. The parallel jobs on GitHub and the rotation have all seeds.
 */
export const firstSeeds = (size: Size, usual: number, full: number): string =>
  `1..${size(process.env['FEWER_SEEDS'] === '1' ? Math.ceil(usual / 3) : usual, full)}`;
