/** The command behind `make check`. README.md in this folder describes how to use it. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { devNull } from 'node:os';
import { dirname, join } from 'node:path';
import { isDeepStrictEqual, parseArgs } from 'node:util';
import { fetchNode } from '../../support/fetch-node.ts';
import { packageRoot } from '../../support/package-root.ts';
import { DIRTY, describeHead, listChanges, listCommitsFrom } from './git.ts';
import { changeMembers, listMembers, type Member, type Part, TIERS } from './part.ts';
import { CheckRecord } from './record.ts';
import { type Job, runParts, runRotation } from './run.ts';
import { readFoundSeeds, withFoundSeeds } from './seeds.ts';
import { concerns, loadParts, sortByWait, takeShard } from './select.ts';
import { formatList, judgeRelease } from './status.ts';

const root = packageRoot();
const FOUND_SEEDS = join(root, 'test/runner/checks/found-seeds.json');
const DEFAULT_ROTATION_MINUTES = 120;
const OWN_NODE_RELEASE = Number.parseInt(process.versions.node, 10);

/** These variables narrow or change many parts. */
const COMMON_VARIABLES =
  'MEMBER ARGS TAP_GREP TEST_ENGINE TEST_FIREWALL SEED FIRST_SEED ROUNDS'.split(' ');
/** A part may call make or this command again, which must not inherit the choices of this run. */
const RUNNER_VARIABLES =
  'PART_REPORT MAKEFLAGS ONLY MEMBER TIER SINCE CANDIDATE MINUTES SHARD FULL ARGS FILES'.split(' ');

const { values, positionals: names } = parseArgs({
  allowPositionals: true,
  options: {
    tier: { type: 'string' },
    since: { type: 'string' },
    candidate: { type: 'string' },
    minutes: { type: 'string' },
    shard: { type: 'string' },
    node: { type: 'string' },
    full: { type: 'boolean' },
    again: { type: 'boolean' },
    list: { type: 'boolean' },
    save: { type: 'boolean' },
    // Shows the record, and what blocks the release. `--require` also fails if anything does.
    report: { type: 'boolean' },
    require: { type: 'boolean' },
  },
});
const isRotation = values.tier === 'rotation';
const isAboutRelease = values.save || values.report || values.require;

const write = (text: string): void => void process.stdout.write(text);
const isSeeded = ({ seeds, fuzzing }: Member): boolean =>
  seeds !== undefined || fuzzing !== undefined;
const takesSeeds = (part: Part): boolean => listMembers(part).some(isSeeded);

function refuse(message: string): never {
  process.stderr.write(`error: ${message}\n`);
  process.exit(2);
}

function checkArguments(): void {
  const { tier, since, candidate, minutes, node } = values;
  if (tier !== undefined && !TIERS.some((each) => each === tier))
    refuse(`there is no tier "${tier}". The tiers are ${TIERS.join(', ')}`);

  const selections = [names[0], tier, since, isAboutRelease].filter(Boolean);
  if (selections.length > 1) refuse('give only one of ONLY, TIER, SINCE and SAVE');

  for (const variable of ['MEMBER', 'ARGS'])
    if (process.env[variable] && names.length !== 1)
      refuse(`${variable} needs exactly one part in ONLY`);
  if (candidate !== undefined && tier !== 'gate') refuse('CANDIDATE needs TIER=gate');
  if (minutes !== undefined && !(isRotation && Number(minutes) > 0))
    refuse('MINUTES is the budget of the rotation, as in TIER=rotation MINUTES=60');
  if (node !== undefined && !/^\d+$/.test(node)) refuse('NODE_RELEASE must be a number such as 26');
}

function askGit<T>(question: () => T): T {
  try {
    return question();
  } catch (error) {
    return refuse(`make check needs a Git clone that has the revisions that you name. ${error}`);
  }
}

function openRecord(): CheckRecord {
  const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  // The release workflow sees only the committed record, so `--require` ignores the local runs too.
  const localFile = values.require ? devNull : join(root, '.out/checks.jsonl');
  return new CheckRecord(localFile, join(root, 'test/runner/checks/records'), version);
}

/** Leaves only the member that MEMBER names. ARGS and SEEDS need this, because each suits one program. */
function chooseMember(part: Part): Part {
  const { MEMBER, ARGS, SEEDS } = process.env;
  if (!('members' in part))
    return MEMBER ? refuse(`${part.name} has no members. Leave out MEMBER`) : part;
  if (!MEMBER && !ARGS && !SEEDS) return part;

  const chosen = part.members.find(({ name }) => name === MEMBER);
  if (chosen !== undefined) return { ...part, members: [chosen] };

  const choices = part.members.map(({ name }) => name).join(', ');
  return refuse(`set MEMBER to one of the members of ${part.name}: ${choices}`);
}

function findNamedParts(all: readonly Part[]): Part[] {
  const named = names.map(
    (name) =>
      all.find((part) => part.name === name) ??
      refuse(`no part is called ${name}. To see all parts, run make check LIST=1`),
  );
  if (process.env['SEEDS'] && !named.map(chooseMember).some(takesSeeds))
    refuse(
      `${names.join(', ')} takes no SEEDS. To run one test file with it, run that file with node`,
    );
  return named;
}

function selectParts(all: readonly Part[]): readonly Part[] {
  const { tier, since, list } = values;
  if (names.length > 0) return findNamedParts(all);

  if (since !== undefined) {
    const changes = askGit(() => listChanges(root, since));
    return all.filter((part) => changes.some((path) => concerns(part, path)));
  }

  const takesAll = isRotation || (list && tier === undefined);
  return takesAll ? all : all.filter((part) => part.tier === (tier ?? 'ci'));
}

/** Applies SEEDS and ARGS, with which a person replays or narrows a member. */
function customize(declared: Member): Member {
  const { SEEDS, ARGS = '' } = process.env;
  const member: Member = {
    ...declared,
    command: [...declared.command, ...(ARGS.match(/\S+/g) ?? [])],
  };
  if (!SEEDS || !isSeeded(member)) return member;
  return {
    ...member,
    seeds: SEEDS,
    ...(member.fuzzing && { fuzzing: { ...member.fuzzing, minutes: 0 } }),
  };
}

function findNode(release: number): { folder: string; version: string } {
  if (release === OWN_NODE_RELEASE)
    return { folder: dirname(process.execPath), version: process.versions.node };

  const folder = fetchNode(release) ?? refuse(`npm could not fetch Node.js ${release}`);
  const printed = execFileSync(join(folder, 'node'), ['--version'], { encoding: 'utf8' });
  return { folder, version: printed.trim().replace(/^v/, '') };
}

function createJob(declared: Part, fullParts: readonly Part[]): Job {
  const part = withFoundSeeds(chooseMember(declared), readFoundSeeds(FOUND_SEEDS));
  const node = findNode(Number(values.node ?? OWN_NODE_RELEASE));
  const isSmall = !fullParts.some((full) => isDeepStrictEqual(full, declared));

  const ownVariables = listMembers(part).flatMap((member) => member.variables ?? []);
  const variables = new Set([...COMMON_VARIABLES, ...ownVariables]);
  if (takesSeeds(part)) variables.add('SEEDS');
  const narrowedBy = [...variables]
    .filter((name) => process.env[name])
    .map((name) => `${name}='${process.env[name]}'`)
    .join(' ');

  return {
    part: changeMembers(part, customize),
    nodeFolder: node.folder,
    setup: { node: node.version, ...(isSmall && { isSmall }), ...(narrowedBy && { narrowedBy }) },
  };
}

/** The runner outlives a signal, so that the running part can clean up and still print its output. */
function watchSignals(): AbortSignal {
  const controller = new AbortController();
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => {
      write(
        '\n=== Waiting for the running part to end. A second signal ends the runner at once.\n',
      );
      controller.abort(signal);
    });
  return controller.signal;
}

async function run(parts: readonly Part[], record: CheckRecord): Promise<void> {
  const fullParts = await loadParts('full');
  const jobs = parts.map((part) => createJob(part, fullParts));

  const commit = askGit(() => describeHead(root));
  const isDirty = commit.endsWith(DIRTY);
  if (isDirty && values.tier === 'gate')
    refuse('the gate checks a commit, but there are uncommitted changes. Commit them first');
  const trustedCommits =
    values.again || isDirty ? [] : askGit(() => listCommitsFrom(root, values.candidate ?? 'HEAD'));

  const reportFile = process.env['PART_REPORT'];
  for (const name of RUNNER_VARIABLES) delete process.env[name];

  const interruption = watchSignals();
  const now = () => performance.now();
  const options = {
    write,
    now,
    record,
    commit,
    trustedCommits,
    interruption,
    reportFile,
    foundSeedsFile: FOUND_SEEDS,
  };
  const isGood = isRotation
    ? await runRotation(jobs, Number(values.minutes ?? DEFAULT_ROTATION_MINUTES), options)
    : await runParts(jobs, options);

  process.exitCode = isGood ? 0 : 1;
  // A script such as .ci/gate stops at Ctrl-C only if the running program has died by that signal.
  if (interruption.aborted) process.kill(process.pid, interruption.reason);
}

function reportRelease(parts: readonly Part[], record: CheckRecord): void {
  const { text, blockers } = judgeRelease(parts, record);
  write(text);

  if (values.save) {
    record.save();
    write(`The record is now in ${record.savedFile}. Commit that file.\n`);
  }
  if (values.require && blockers.length > 0)
    refuse('run the parts that block the release, then make check SAVE=1, and commit the record');
}

async function main(): Promise<void> {
  checkArguments();
  const record = openRecord();
  const all = await loadParts(values.full || isRotation ? 'full' : 'usual');
  if (isAboutRelease) return reportRelease(all, record);

  const shard =
    takeShard(selectParts(all), values.shard ?? '1/1') ??
    refuse(`the shard ${values.shard} is not valid. Write 2/6 for the second of six shards`);
  const parts = isRotation ? sortByWait(shard, record) : shard;

  if (values.list) write(formatList(parts, record));
  else await run(parts, record);
}

await main();
