/** The pure checks of the machines, which a run makes before it changes anything. */
import { formatDuration } from '../../model/text/durations.ts';
import type { Architecture } from '../cluster-file.ts';
import { DATA_ROOT, ROOT } from '../layout.ts';
import type { Reached } from './facts.ts';

const SYSTEMS: Readonly<Record<string, Architecture>> = {
  'Linux x86_64': 'x64',
  'Linux aarch64': 'arm64',
};
export const findArchitecture = (system: string): Architecture | undefined => SYSTEMS[system];

/** A release with Node.js takes about 170 MiB, and a new manager reserves space on its disk. */
const MIN_FREE_MIB = 400;
/** Tokens, certificates and schedules depend on the date. With NTP, clocks differ far less. */
const MAX_CLOCK_DIFFERENCE_MS = 10_000;
/**
 * A new certificate is backdated by one day. If the clock of this computer were off by much more
 * than this limit, this computer would reject the managers' certificates.
 */
const MAX_OWN_CLOCK_DIFFERENCE_MS = 12 * 3_600_000;

/** Returns a sentence for each reason why these machines must not be changed. */
export const checkMachines = (machines: readonly Reached[]): string[] => [
  ...machines.flatMap((machine) => [...checkSystem(machine), ...checkInstallation(machine)]),
  ...findClones(machines),
  ...compareClocks(machines),
];

function* checkSystem({ name, facts, wanted }: Reached): Iterable<string> {
  if (findArchitecture(facts.system) === undefined)
    yield `${name} runs ${facts.system}, but this command supports only Linux on x86-64 and arm64.`;
  if (!facts.hasSystemd) yield `${name} was not booted with systemd, which this command needs.`;
  if (facts.missingTools.length > 0)
    yield `${name} lacks programs that this command needs: ${facts.missingTools.join(', ')}. Install them first.`;

  const needs = [
    [ROOT, facts.freeMiB.releases, !facts.releases.includes(wanted.release)],
    [DATA_ROOT, facts.freeMiB.data, !facts.hasData],
  ] as const;
  for (const [path, freeMiB, isNeeded] of needs) {
    if (isNeeded && freeMiB < MIN_FREE_MIB)
      yield `${name} has only ${freeMiB} MiB free for ${path}, but needs ${MIN_FREE_MIB} MiB. Free some space first.`;
  }
}

/**
 * `record` exists only if this command has installed the machine. `traces` are the paths of any
 * files of Quorate, whoever has put them there.
 */
function* checkInstallation({ name, role, facts: { record, traces } }: Reached): Iterable<string> {
  if (record === null) {
    if (traces.length > 0)
      yield `${name} has an installation of Quorate that was made by hand (${traces.join(', ')}). This command will not take it over. Keep managing the machine by hand, or uninstall Quorate there first.`;
  } else if (record.name !== name)
    yield `The machine that the file calls ${name} was installed as ${record.name}. A machine cannot be renamed. If it is a clone of ${record.name}, uninstall Quorate on the clone first.`;
  else if (record.role !== role)
    yield `${name} was installed with the role ${record.role}, but the file gives it the role ${role}. The role of a machine cannot be changed. Remove the machine from the cluster, uninstall Quorate there, and add the machine again.`;
}

function* findClones(machines: readonly Reached[]): Iterable<string> {
  const names = new Map<string, string>();
  for (const { name, facts } of machines) {
    const other = names.get(facts.machineId);
    if (other === undefined) names.set(facts.machineId, name);
    else
      yield `${other} and ${name} have the same /etc/machine-id. Either the file lists one machine twice, or ${name} is a clone. To give a clone its own id, empty that file and reboot.`;
  }
}

/**
 * The offset of each clock from this computer's clock is known only as a range, because SSH takes
 * time. So this compares the nearest ends of the ranges, and reports only a certain difference.
 */
function* compareClocks(machines: readonly Reached[]): Iterable<string> {
  const ahead = machines.toSorted((a, b) => b.facts.clock.minMs - a.facts.clock.minMs)[0];
  const behind = machines.toSorted((a, b) => a.facts.clock.maxMs - b.facts.clock.maxMs)[0];
  if (ahead === undefined || behind === undefined) return;

  const differenceMs = ahead.facts.clock.minMs - behind.facts.clock.maxMs;
  const ownDifferenceMs = Math.max(ahead.facts.clock.minMs, -behind.facts.clock.maxMs);
  if (differenceMs > MAX_CLOCK_DIFFERENCE_MS)
    yield `The clock of ${ahead.name} is at least ${formatDuration(differenceMs)} ahead of the clock of ${behind.name}. Synchronize the clocks first, for example with timedatectl set-ntp true.`;
  else if (ownDifferenceMs > MAX_OWN_CLOCK_DIFFERENCE_MS)
    yield `The clock of this computer differs from the clock of ${ahead.name} by about ${formatDuration(Math.abs(ahead.facts.clock.minMs))}. Synchronize the clocks first.`;
}
