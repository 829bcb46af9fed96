/*
 * The names of the hard links that keep unverified tables on the disk (deferred-tables.ts). LevelDB
 * ignores these files. Each start has links of its own, so that a process that finds the database
 * in use can delete its links without touching those of the running manager.
 */

const SEPARATOR = '.unverified-';

export const toLinkName = (table: string, startId: string): string => table + SEPARATOR + startId;

/** The name of the table to which this file is a link, or null for any other file. */
export function parseLinkName(name: string): string | null {
  const end = name.indexOf(SEPARATOR);
  return end === -1 ? null : name.slice(0, end);
}
