/** What `make check LIST=1` and `make pack` print about the parts and their record. */
import type { Part } from './part.js';
import { type CheckRecord, describeRuns, findPass } from './record.js';

type GetHash = (part: Part) => string;

function formatDuration(seconds: number | null): string {
  if (seconds === null) return 'unknown';
  return seconds < 120 ? `${seconds} s` : `${Math.round(seconds / 60)} min`;
}

/** Lists each part with its tier, its last duration, its outcome on this code, and its tools. */
export function formatList(parts: readonly Part[], record: CheckRecord, getHash: GetHash): string {
  const width = Math.max(...parts.map(({ name }) => name.length));
  const rows = parts.map((part) => {
    const duration = formatDuration(record.getSeconds(part.name)).padStart(7);
    const outcome = describeRuns(record.listRuns(part.name, getHash(part)));
    const tools = [...(part.tools ?? []), ...(part.toolsOfSomeTests ?? [])];
    const needs = tools.length === 0 ? '' : ` (needs ${tools.join(', ')})`;
    return `${part.name.padEnd(width)}  ${part.tier.padEnd(7)}  ${duration}  ${outcome}\n    ${part.what}${needs}\n`;
  });
  return `${'PART'.padEnd(width)}  TIER        TOOK  ON THIS CODE\n${rows.join('')}`;
}

/**
 * Lists every part that has not simply passed on this code. `unexplained` counts the parts that have
 * neither a pass nor a reason in the release's record.
 */
export function formatGaps(parts: readonly Part[], record: CheckRecord, getHash: GetHash) {
  const lines: string[] = [];
  let passed = 0;
  let unexplained = 0;
  for (const part of parts) {
    const runs = record.listRuns(part.name, getHash(part));
    const hasPassed = findPass(runs) !== null;
    const reason = hasPassed ? undefined : record.reasons[part.name]?.trim();
    if (hasPassed) passed += 1;
    else if (!reason) unexplained += 1;
    const outcome = describeRuns(runs);
    if (outcome !== 'passed')
      lines.push(`  ${part.name}: ${outcome}${reason ? `. The recorded reason: ${reason}` : ''}\n`);
  }
  const summary = `${passed} of ${parts.length} parts have passed on this code. ${unexplained} have neither a pass nor a recorded reason.\n`;
  return { text: lines.join('') + summary, unexplained };
}
