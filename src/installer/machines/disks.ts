/**
 * Tells a machine whose data disk is not mounted from a machine that has been reinstalled.
 *
 * Both machines have an empty data directory. But only the first machine still has its record in
 * /opt/quorate. If that machine joined again, the cluster would replace its manager and give up its
 * volumes, and the data on the real disk would be useless once the disk is back.
 */

import { getDataDir } from '../layout.ts';
import type { Reached, Unreached } from '../plan/facts.ts';

export interface DiskOptions {
  /** The machines whose data disks have died, according to the user (--replace-disk). */
  readonly replaceDisks: readonly string[];
  /** The command as the user has typed it, so that a message can repeat it with another flag. */
  readonly commandLine: string;
}

export const describeMissingDisk = ({ name, role }: Reached, command: string): string =>
  `${name} has been a member of a cluster, but its data in ${getDataDir(role)} is missing. Is the disk mounted? Mount the disk, and run the command again. If the disk has died, this command will give up its data and volumes: ${command}`;

/** A run treats a machine without its data disk like a machine that does not answer. */
export function setAsideDiskless(
  answered: readonly Reached[],
  unreached: readonly Unreached[],
  { replaceDisks, commandLine }: DiskOptions,
): { readonly reached: readonly Reached[]; readonly unreached: readonly Unreached[] } {
  const diskless = answered.filter(
    ({ name, facts }) => facts.isDiskMissing && !replaceDisks.includes(name),
  );

  const more = diskless.length > 1 ? ' (repeat the last flag for each disk that has died)' : '';
  const toUnreached = (machine: Reached): Unreached => ({
    ...machine,
    isDiskMissing: true,
    reason: describeMissingDisk(machine, `${commandLine} --replace-disk ${machine.name}${more}`),
  });
  return {
    reached: answered.filter((machine) => !diskless.includes(machine)),
    unreached: [...unreached, ...diskless.map(toUnreached)],
  };
}

/**
 * Refuses --replace-disk for a machine that has its data. Otherwise the flag could be left in a
 * script, and one day give up a disk that is merely not mounted.
 */
export const checkReplacedDisks = (
  machines: readonly Reached[],
  replaceDisks: readonly string[],
): string[] =>
  machines
    .filter(({ name, facts }) => replaceDisks.includes(name) && facts.hasData)
    .map(
      ({ name }) => `${name} has its data, so run the command without --replace-disk for ${name}.`,
    );
