/**
 * `quorate cluster install`: the part of `cluster apply` that runs on one machine, for cloud-init
 * and Ansible. It leaves the same files, so `cluster apply` can take over later.
 */

import { existsSync } from 'node:fs';
import { shell } from '../model/text/shell.ts';
import { isOlderRelease } from '../model/util/compare-releases.ts';
import { parseToken } from '../protocol/token.ts';
import { UsageError } from '../terminal/exit.ts';
import { createTokenFile } from '../terminal/token-file.ts';
import { createHolder } from './apply.ts';
import { hashFile } from './cache.ts';
import type { ClusterFile, Machine } from './cluster-file.ts';
import { InstallError, refuseIfAny } from './errors.ts';
import { API_PORT, JOIN_ROLES, runsManager } from './layout.ts';
import { ClusterLock } from './lock.ts';
import { checkReplacedDisks, describeMissingDisk } from './machines/disks.ts';
import { GiveUp, report, waitForUnit } from './machines/health.ts';
import { Host } from './machines/host.ts';
import { findOpen, planProbes, probePorts } from './machines/ports.ts';
import { runPrepare } from './machines/prepare.ts';
import {
  beginChange,
  type Change,
  findRollback,
  finishChange,
  initCluster,
  toReached,
  upload,
} from './machines/provision.ts';
import { localShell } from './machines/shell.ts';
import { listChanges } from './plan/changes.ts';
import { checkMachines } from './plan/checks.ts';
import { getVersion, type Reached, type UnitFacts } from './plan/facts.ts';
import { listNames } from './plan/plan.ts';
import { openRelease, type Release } from './release.ts';
import { getApiUrl } from './settings.ts';

export interface InstallOptions {
  readonly create: boolean;
  readonly token: string | undefined;
  /** With `create`, the file into which the first admin token is written. */
  readonly out: string | undefined;
  readonly recoveryKeyFile: string | undefined;
  readonly timeoutMs: number;
  /** Whether the user has said that the machine's data disk has died. */
  readonly replaceDisk: boolean;
  /** The command as the user has typed it, so that a message can repeat it with another flag. */
  readonly commandLine: string;
}

export async function installMachine(
  file: ClusterFile,
  name: string,
  options: InstallOptions,
): Promise<void> {
  const listed = file.machines.find((machine) => machine.name === name);
  if (listed === undefined)
    throw new UsageError(`the file has no machine ${name}. It has ${listNames(file.machines)}`);

  const release = await openRelease(file);
  const host = new Host(listed, localShell, createHolder());
  const read = async () => toReached(listed, await host.readFacts(), file, release);
  refuseIfAny(checkMachines([await read()]));

  // Only this machine is locked, so the lock must not ask for a majority of all managers.
  const managerCount = runsManager(listed) ? 1 : 0;
  const lock = new ClusterLock(managerCount);
  try {
    await lock.acquire([host]);
    // Read the facts again, because another run may have changed the machine before the lock.
    const machine = await read();
    const others = file.machines.filter((other) => runsManager(other) && other !== listed);

    if (options.replaceDisk) refuseIfAny(checkReplacedDisks([machine], [name]));
    else if (machine.facts.isDiskMissing)
      refuseIfAny([describeMissingDisk(machine, `${options.commandLine} --replace-disk`)]);
    refuseIfAny(checkRequest(machine, options));

    if (file.prepare !== null) await prepareMachine(host, machine, file.prepare);
    await installAndStart(host, machine, release, others, options);
    await host.finishCreation();
  } finally {
    await lock.release();
  }
}

/** Runs the user's prepare script, unless the same script has already succeeded on this machine. */
async function prepareMachine(host: Host, { name, facts }: Reached, path: string): Promise<void> {
  const checksum = await hashFile(path, 'prepare');
  if (checksum === facts.prepared) return;

  const isRebooting = await runPrepare(host, facts, path, checksum);
  if (isRebooting)
    throw new InstallError(
      'machineFailed',
      `The prepare script is rebooting ${name}. Run the command again when the machine has booted. The script will not be repeated.`,
    );
  await host.markPrepared(checksum);
}

async function installAndStart(
  host: Host,
  machine: Reached,
  release: Release,
  otherManagers: readonly Machine[],
  options: InstallOptions,
): Promise<void> {
  const { name, facts, wanted } = machine;
  const change: Change = {
    host,
    installation: wanted,
    // This command cannot ask the cluster about services, so the rollback lists none.
    rollback: facts.hasData ? findRollback(machine, {}) : null,
    cluster: facts.cluster,
    wait: () => waitForUnit(host, options.timeoutMs, async (unit) => findLocalProblem(name, unit)),
  };

  const isRunningMember = facts.hasData && facts.unit.state === 'running';
  if (isRunningMember && listChanges(machine).length === 0) {
    await host.install(wanted, facts.cluster);
    // Finish a restart or a creation that an interrupted run has begun.
    if (facts.rollback !== null || facts.isCreating) await finishChange(change);
    report(machine, 'there is nothing to restart');
    return;
  }

  refuseIfAny(await probePorts(planProbes([machine]), () => host));
  const joinableManagers = facts.hasData
    ? []
    : await checkOtherManagers(host, otherManagers, options.create);
  if (!facts.releases.includes(wanted.release)) await upload(host, machine, release);
  await host.checkSettings(wanted);

  if (facts.hasData) {
    await beginChange(change);
  } else {
    await joinOrCreate(host, machine, joinableManagers, options);
    // An empty machine learns its cluster from the join token.
    const cluster = parseToken(options.token ?? '')?.cluster ?? null;
    await beginChange({ ...change, cluster });
  }
  await finishChange(change);
}

/**
 * A worker has no token with which to ask the cluster, so this relies on what the process reports.
 */
function findLocalProblem(name: string, { status }: UnitFacts): string | null {
  // When ready, a worker tells systemd `registered as NODE`, and a manager or agent `serves
  // ADDRESS`.
  const [, node = name] = /^registered as (.*)/.exec(status) ?? [];
  if (node !== name)
    throw new GiveUp(
      `it serves the node ${node}, because its name belongs to an earlier worker. Run ${shell`quorate nodes delete ${name}`}, uninstall Quorate here, and run this command again`,
    );
  return /^(serves|registered as) /.test(status)
    ? null
    : `its process ${status || 'has not reported yet'}`;
}

/** Returns the reasons why the flags do not suit this machine. */
function checkRequest(machine: Reached, options: InstallOptions): string[] {
  if (machine.facts.hasData) return checkUpdate(machine, options);
  return options.create ? checkCreation(machine, options) : checkJoin(machine, options);
}

function checkUpdate(machine: Reached, { token }: InstallOptions): string[] {
  const { name, facts, wanted } = machine;
  const installed = getVersion(facts.installed?.release ?? wanted.release);
  if (runsManager(machine) && isOlderRelease(getVersion(wanted.release), installed))
    return [
      `${name} has release ${installed}, and an older release may be unable to read its data. To go back, use quorate cluster apply, which asks the cluster first.`,
    ];

  const cluster = parseToken(token ?? '')?.cluster ?? facts.cluster;
  return facts.cluster === null || cluster === facts.cluster
    ? []
    : [`${name} belongs to another cluster than the token does.`];
}

function checkJoin({ name, role }: Reached, { token }: InstallOptions): string[] {
  const tokenRole = parseToken(token ?? '')?.role;
  if (tokenRole === JOIN_ROLES[role] || tokenRole === 'admin') return [];
  return [
    `${name} is empty. To join a cluster, give --token-file with a token of the role ${JOIN_ROLES[role]}. To create a new cluster, give --create.`,
  ];
}

function checkCreation(machine: Reached, { out, recoveryKeyFile }: InstallOptions): string[] {
  const { name, facts } = machine;
  if (!runsManager(machine))
    return [`${name} is a worker, and only a manager or an agent can create a cluster.`];
  // An interrupted run has already prepared the cluster, and has saved its secrets.
  if (facts.isFounding) return [];
  if (out === undefined || recoveryKeyFile === undefined)
    throw new UsageError(
      '--create needs --out for the first admin token, and --recovery-key-file for the recovery key',
    );
  return [out, recoveryKeyFile]
    .filter((path) => existsSync(path))
    .map(
      (path) =>
        `${path} exists already, and may hold a secret of a cluster. Choose another name, or remove the file first.`,
    );
}

/**
 * Returns the other managers that listen on their port. Throws if there is any although a cluster
 * is to be created, or if there is none to join.
 */
async function checkOtherManagers(
  host: Host,
  others: readonly Machine[],
  create: boolean,
): Promise<Machine[]> {
  const open = await findOpen(
    host,
    others.map(({ address }) => ({ address, port: API_PORT })),
  );
  const running = others.filter((_, index) => open.has(index));

  if (create && running.length > 0)
    refuseIfAny([
      `A cluster exists already, because these managers are running: ${listNames(running)}. Join it with --token-file instead of --create.`,
    ]);
  if (!create && running.length === 0)
    throw new InstallError(
      'machineFailed',
      `${host.machine.name} cannot connect to port ${API_PORT} of any other manager in the file. Start the first manager, and open that port in the firewalls.`,
    );
  return running;
}

/** Prepares an empty machine, so that it joins or creates a cluster when its unit starts. */
async function joinOrCreate(
  host: Host,
  { wanted, facts }: Reached,
  running: readonly Machine[],
  options: InstallOptions,
): Promise<void> {
  const { create, token, out, recoveryKeyFile } = options;
  // A unit that is waiting for its disk would start too early once its files are installed.
  if (facts.isDiskMissing) await host.stopIfEmpty();
  await host.install(wanted, facts.record?.cluster ?? null);

  if (!create) {
    report(host.machine, 'joining the cluster');
    if (await host.stopIfEmpty())
      await host.join(getApiUrl(running[0] as Machine), token as string);
  } else if (!facts.isFounding) {
    const adminToken = await initCluster(host, recoveryKeyFile);
    createTokenFile(out as string).write(adminToken);
    report(host.machine, `the first admin token is in ${out}`);
  }
}
