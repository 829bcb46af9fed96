/** The steps that `cluster apply` and `cluster install` have in common. */

import type { ClusterFile, Machine } from '../cluster-file.ts';
import { InstallError } from '../errors.ts';
import { findArchitecture } from '../plan/checks.ts';
import {
  type Installation,
  isSameInstallation,
  type MachineFacts,
  type Reached,
  type Rollback,
} from '../plan/facts.ts';
import { saveRecoveryKey } from '../recovery-keys.ts';
import type { Release } from '../release.ts';
import { formatSettings } from '../settings.ts';
import { report } from './health.ts';
import type { Host } from './host.ts';

/** The checks refuse a machine of another architecture before anything is uploaded to it. */
const getArchitecture = ({ system }: MachineFacts) => findArchitecture(system) ?? 'x64';

/** If the machine already has the release under another name, the machine keeps that directory. */
function chooseDirectory(facts: MachineFacts, release: Release): string {
  const architecture = getArchitecture(facts);
  const same = facts.builds
    .filter((build) => release.matches(build, architecture))
    .map((build) => build.release);
  const running = (facts.started ?? facts.installed)?.release;
  return same.find((name) => name === running) ?? same[0] ?? release.getId(architecture);
}

export const toReached = (
  machine: Machine,
  facts: MachineFacts,
  file: ClusterFile,
  release: Release,
): Reached => ({
  ...machine,
  facts,
  wanted: {
    release: chooseDirectory(facts, release),
    settings: formatSettings(machine, file.machines),
  },
});

/** Builds or downloads what the machine lacks. It changes nothing on the machine. */
export async function packFor({ facts }: Reached, release: Release) {
  const runtime = release.getRuntime(getArchitecture(facts));
  const node = facts.runtimes.includes(runtime.id) ? null : await runtime.pack();
  return { runtime: runtime.id, node, archive: await release.pack() };
}

export async function upload(host: Host, machine: Reached, release: Release): Promise<void> {
  const { runtime, node, archive } = await packFor(machine, release);
  report(machine, `uploading release ${release.version}${node === null ? '' : ' and Node.js'}`);
  if (node !== null) await host.uploadRuntime(runtime, node);
  await host.uploadRelease(machine.wanted.release, runtime, archive);
}

/**
 * Prepares the machine to create a cluster, and saves the recovery key on this computer. The caller
 * starts the unit only afterwards, so no cluster exists whose key was lost. Returns the admin
 * token.
 */
export async function initCluster(host: Host, keyFile: string | undefined): Promise<string> {
  await host.stopIfEmpty();
  const { cluster, recoveryKey, adminToken } = await host.init();
  const advice = await saveRecoveryKey(recoveryKey, keyFile, cluster);
  report(host.machine, `creating cluster ${cluster}`);
  report(host.machine, advice);
  return adminToken;
}

/** What the machine goes back to if a change fails. Null if it has had nothing so far. */
export function findRollback({ facts }: Reached, services: Rollback['services']): Rollback | null {
  if (facts.rollback !== null) return facts.rollback;
  const previous = facts.started ?? facts.installed;
  return previous === null ? null : { ...previous, services };
}

/** A start or restart of one machine with an installation, and the way back if that fails. */
export interface Change {
  readonly host: Host;
  readonly installation: Installation;
  readonly rollback: Rollback | null;
  /** The digest of the cluster's id, for the machine's record. Null if it is not known yet. */
  readonly cluster: string | null;
  /** Resolves with null when the machine is healthy, or with the reason why it is not. */
  wait(): Promise<string | null>;
}

export async function beginChange({
  host,
  installation,
  rollback,
  cluster,
}: Change): Promise<void> {
  if (rollback !== null) await host.saveRollback(rollback);
  await host.install(installation, cluster);
  await host.restart();
}

/**
 * The machine did not become healthy after a change. `isRestored` is true if the machine is healthy
 * again with its previous release and settings.
 */
export class ChangeFailed extends InstallError {
  readonly isRestored: boolean;

  constructor(message: string, log: string, { isRestored }: { isRestored: boolean }) {
    super('machineFailed', message, log);
    this.isRestored = isRestored;
  }
}

/** Waits for the machine. If it does not come back, restores it and rejects with ChangeFailed. */
export async function awaitChange(change: Change): Promise<void> {
  const { host, installation, rollback, cluster, wait } = change;
  const problem = await wait();
  if (problem === null) return;

  const failure = `${host.machine.name} did not become healthy: ${problem}`;
  const log = await host.readLog();
  const canRollBack = rollback !== null && !isSameInstallation(rollback, installation);
  if (!canRollBack) throw new ChangeFailed(failure, log, { isRestored: false });

  report(host.machine, `${problem}, so its previous release and settings are being restored`);
  await host.install(rollback, cluster);
  await host.restart();

  const remaining = await wait();
  const isRestored = remaining === null;
  // Without the name of a previous release, `confirm` deletes no release.
  if (isRestored) await host.confirm(null);

  const outcome = isRestored ? 'and it is healthy again' : `but that did not help (${remaining})`;
  const message = `${failure}. Its previous release and settings were restored, ${outcome}`;
  throw new ChangeFailed(message, log, { isRestored });
}

export async function finishChange(change: Change): Promise<void> {
  await awaitChange(change);
  await change.host.confirm(change.rollback?.release ?? null);
  report(change.host.machine, 'healthy');
}

/**
 * Like `Promise.all`, but it rejects only when all work has ended, so that none is left running.
 */
export async function settleAll(work: readonly Promise<unknown>[]): Promise<void> {
  for (const result of await Promise.allSettled(work)) {
    if (result.status === 'rejected') throw result.reason;
  }
}
