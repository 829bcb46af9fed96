/** What `make check LIST=1` and `make pack` print about the parts and their record. */
import { DIRTY } from './git.ts';
import { listMembers, type Part } from './part.ts';
import { type CheckRecord, getNodeRelease, type Run } from './record.ts';

const count = (n: number, noun: string): string => `${n} ${noun}${n === 1 ? '' : 's'}`;

function formatDuration(seconds: number | undefined): string {
  if (seconds === undefined) return 'unknown';
  return seconds < 120 ? `${seconds} s` : `${Math.round(seconds / 60)} min`;
}

/** Returns the command that repeats a run. */
export function formatRerun(run: Run): string {
  const words = [`make check ONLY=${run.part}`];
  if (!run.isSmall) words.push('FULL=1');
  if (run.node !== undefined) words.push(`NODE_RELEASE=${getNodeRelease(run)}`);
  if (run.narrowedBy !== undefined) words.push(run.narrowedBy);
  return words.join(' ');
}

/** For example, `passed 3 days ago on 68105067ab with Node.js 24.21.0`. */
function describeRun({ outcome, startedAt, commit, release, node, why }: Run): string {
  const hours = Math.floor((Date.now() - Date.parse(startedAt)) / 3_600_000);
  const age = hours < 48 ? count(hours, 'hour') : count(Math.floor(hours / 24), 'day');
  const runtime = node === undefined ? '' : ` with Node.js ${node}`;
  return `${outcome} ${age} ago on ${commit ?? release}${runtime}${why ? `: ${why}` : ''}`;
}

/** Describes a part's open failure, or else its newest pass, or else why the part was skipped. */
function describePart({ name }: Part, record: CheckRecord): string {
  const runs = record.listRuns(name);
  const lastSkip = runs.findLast(({ outcome }) => outcome === 'skipped');
  const shown = record.findOpenFailure(name) ?? record.findPass(name) ?? lastSkip;
  if (shown === undefined) return 'never run';
  if (shown.outcome !== 'passed') return describeRun(shown);

  // A pass after a failure on the same commit means that the part or the product is unreliable.
  const failures = runs.filter((run) => run.outcome === 'failed' && run.commit === shown.commit);
  const remarks = [describeRun(shown)];
  if (failures.length > 0) remarks.push(`after ${count(failures.length, 'failed run')}`);
  if (shown.skippedTests) remarks.push(`with ${count(shown.skippedTests.length, 'skipped test')}`);
  return remarks.join(', ');
}

function formatRow(part: Part, record: CheckRecord): string {
  const duration = formatDuration(record.findPass(part.name)?.seconds).padStart(7);
  return `${part.name.padEnd(20)}  ${part.tier.padEnd(8)}  ${duration}  ${describePart(part, record)}\n`;
}

const HEADING = 'PART                  TIER         TOOK  OUTCOME\n';

/** Lists each part with its tier, its last duration and outcome, its purpose, members and tools. */
export function formatList(parts: readonly Part[], record: CheckRecord): string {
  const rows = parts.map((part) => {
    const members = listMembers(part);
    const tools = new Set(
      members.flatMap((each) => [...(each.tools ?? []), ...(each.toolsOfSomeTests ?? [])]),
    );
    const needs = tools.size === 0 ? '' : ` (needs ${[...tools].join(', ')})`;

    const lines = [`${formatRow(part, record)}    ${part.what}${needs}\n`];
    if (members.length > 1)
      lines.push(`    Members: ${members.map(({ name }) => name).join(', ')}\n`);
    return lines.join('');
  });
  return HEADING + rows.join('');
}

/** Says why a part blocks the release unless somebody gives a reason, or returns null. */
function findObstacle({ name, tier }: Part, record: CheckRecord): string | null {
  const failure = record.findOpenFailure(name);
  if (failure !== undefined) return `has failed (${formatRerun(failure)})`;
  if (tier === 'rotation') return null;

  const passes = record
    .listRuns(name)
    .filter((run) => run.outcome === 'passed' && !run.narrowedBy && !run.commit?.endsWith(DIRTY));
  // A patch such as 0.9.1 is a later fix of 0.9.0, so it repeats CI, but not the whole gate.
  const toScope = (release: string) => (tier === 'gate' ? release.replace(/\.\d+$/, '') : release);
  const hasPassed = passes.some((run) => toScope(run.release) === toScope(record.release));
  return hasPassed ? null : `has not passed on a commit of ${record.release}`;
}

/** Shows the record of all parts, and returns the names of the parts that block the release. */
export function judgeRelease(parts: readonly Part[], record: CheckRecord) {
  const lines = [HEADING, ...parts.map((part) => formatRow(part, record)), '\n'];
  const blockers: string[] = [];
  for (const part of parts) {
    const obstacle = findObstacle(part, record);
    if (obstacle === null) continue;

    const reason = record.reasons[part.name]?.trim();
    if (reason) lines.push(`accepted  ${part.name} ${obstacle}. The recorded reason: ${reason}\n`);
    else {
      lines.push(`BLOCKS    ${part.name} ${obstacle}\n`);
      blockers.push(part.name);
    }
  }

  lines.push(
    blockers.length === 0
      ? `Nothing in the record blocks ${record.release}.\n`
      : `${record.release} is blocked by ${count(blockers.length, 'part')}.\n`,
  );
  return { text: lines.join(''), blockers };
}
