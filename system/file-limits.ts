import { readFileSync } from 'node:fs';

/** How many files a process may open. Each limit can be infinite. */
export interface FileLimits {
  readonly soft: number;
  readonly hard: number;
}

/** Returns null on a system without /proc, and for the process of another user. */
export function readFileLimits(pid: number | 'self'): FileLimits | null {
  try {
    const found = /^Max open files\s+(\S+)\s+(\S+)/m.exec(
      readFileSync(`/proc/${pid}/limits`, 'utf8'),
    );
    return found === null ? null : { soft: parseLimit(found[1]), hard: parseLimit(found[2]) };
  } catch {
    return null;
  }
}

const parseLimit = (text: string | undefined): number =>
  text === 'unlimited' ? Number.POSITIVE_INFINITY : Number(text);
