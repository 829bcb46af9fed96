import { dirname } from 'node:path';
import type { Mount } from '../../model/task.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';

/** A directory or file of this machine to which an instance writes. */
export interface WriteAccess {
  readonly path: string;
  /** Whether the mount allows other writers that have declared theirs as shared too. */
  readonly isShared: boolean;
  /** The first id identifies the path itself, and the others identify each directory above it. */
  readonly ids: readonly string[];
}

/** An instance, and where it writes. */
export interface Writer {
  readonly name: string;
  readonly writes: readonly WriteAccess[];
}

/** Returns the mounts to which only one instance may write at a time. Jobs are exempt. */
export const getWritableMounts = ({
  instance,
  run,
}: Pick<Assignment, 'instance' | 'run'>): Mount[] =>
  instance !== undefined && run.type === 'container'
    ? (run.mounts ?? []).filter(({ readOnly }) => !readOnly)
    : [];

/** A normalized absolute path, and each directory above it. */
export const withParents = (path: string): string[] =>
  path === dirname(path) ? [path] : [path, ...withParents(dirname(path))];

const contains = (outer: WriteAccess, inner: WriteAccess): boolean =>
  inner.ids.includes(outer.ids[0] as string);

function areInConflict(first: WriteAccess, second: WriteAccess): boolean {
  if (first.isShared && second.isShared) return false;
  return contains(first, second) || contains(second, first);
}

/**
 * Returns a message that says for which of `others` an instance must wait, or null if it can start.
 * Two instances conflict if they write to the same directory or to nested ones, such as /data and
 * /data/db, unless both have declared their mounts as shared.
 */
export function describeConflict(
  writes: readonly WriteAccess[],
  others: Iterable<Writer>,
): string | null {
  for (const other of others) {
    for (const theirs of other.writes) {
      if (writes.some((own) => areInConflict(own, theirs)))
        return `it waits for ${other.name}, which writes to ${theirs.path}`;
    }
  }
  return null;
}
