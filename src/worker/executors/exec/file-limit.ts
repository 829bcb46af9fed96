import { readFileSync } from 'node:fs';

/**
 * Returns the soft limit on open files that this process was started with, or null if it has not
 * changed. Node.js raises the soft limit to the hard one before any of our code runs. That breaks
 * programs that use select(2), and slows down those that close every possible descriptor. The old
 * limit can only be read from the parent process, and only if the parent has the same hard limit
 * (`ulimit -n 4096; exec quorate worker` changes both).
 */
export function getInitialFileLimit(parent: number = process.ppid): number | null {
  const own = limits('self');
  const parents = limits(String(parent));
  return own !== null && parents !== null && parents.hard === own.hard && parents.soft < own.soft
    ? parents.soft
    : null;
}

function limits(pid: string): { readonly soft: number; readonly hard: number } | null {
  try {
    const found = /^Max open files\s+(\S+)\s+(\S+)/m.exec(
      readFileSync(`/proc/${pid}/limits`, 'utf8'),
    );
    return found === null ? null : { soft: parseLimit(found[1]), hard: parseLimit(found[2]) };
  } catch {
    // No /proc, or another user's process.
    return null;
  }
}

const parseLimit = (text: string | undefined): number =>
  text === 'unlimited' ? Number.POSITIVE_INFINITY : Number(text);
