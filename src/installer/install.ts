/**
 * `quorate cluster install`: the part of `cluster apply` that runs on one machine, for cloud-init and
 * Ansible. It leaves the same files, so `cluster apply` can take over later.
 */
import { existsSync } from 'node:fs';
import { parseToken } from '../protocol/token.js';
import { UsageError } from '../terminal/exit.js';
import { createTokenFile } from '../terminal/token-file.js';
import { createHolder } from './apply.js';
import { hashFile } from './cache.js';
import { checkMachines } from './checks.js';
import { checkReplacedDisks, describeMissingDisk } from './disks.js';
import { InstallError, refuseIfAny } from './errors.js';
import { getVersion, isOlder, type Reached, type UnitFacts } from './facts.js';
import type { ClusterFile, Machine } from './file.js';
import { GiveUp, report, waitForUnit } from './health.js';
import { Host } from './host.js';
import { API_PORT, runsManager } from './layout.js';
import { ClusterLock } from './lock.js';
import { listChanges, listNames } from './plan.js';
import { findOpen, planProbes, probePorts } from './ports.js';
import { runPrepare } from './prepare.js';
import {
  beginChange,
  type Change,
  findRollback,
  finishChange,
  found,
  toReached,
  upload,
} from './provision.js';
import { openRelease } from './release.js';
import { getApiUrl } from './settings.js';
import { localShell } from './shell.js';

export interface InstallOptions {
  readonly create: boolean;
  readonly token: string | undefined;
  readonly out: string | undefined;
  readonly recoveryKeyFile: string | undefined;
  readonly timeoutMs: number;
  /** Whether the user has said that the machine's data disk has died. */
  readonly replaceDisk: boolean;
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

  const lock = new ClusterLock(Number(runsManager(listed)));
  try {
    await lock.acquire([host]);
    const machine = await read();
    const { facts, wanted } = machine;
    const others = file.machines.filter((other) => runsManager(other) && other !== listed);

    if (options.replaceDisk) refuseIfAny(checkReplacedDisks([machine], [name]));
    else if (facts.isDiskMissing)
      refuseIfAny([describeMissingDisk(machine, `${options.commandLine} --replace-disk`)]);
    refuseIfAny(checkRequest(machine, options));

    const checksum = file.prepare === null ? null : await hashFile(file.prepare, 'prepare');
    if (checksum !== null && checksum !== facts.prepared) {
      const isRebooting = await runPrepare(host, facts, file.prepare as string, checksum);
      if (isRebooting)
        throw new InstallError(
          'machineFailed',
          `The prepare script is rebooting ${name}. Run the command again when the machine has booted. The script will not be repeated.`,
        );
      await host.markPrepared(checksum);
    }

    const change: Change = {
      host,
      installation: wanted,
      rollback: facts.hasData ? findRollback(machine, {}) : null,
      cluster: facts.cluster,
      wait: () =>
        waitForUnit(host, options.timeoutMs, async (unit) => findLocalProblem(name, unit)),
    };

    if (facts.hasData && facts.unit.state === 'running' && listChanges(machine).length === 0) {
      await host.install(wanted, facts.cluster);
      if (facts.rollback !== null || facts.isCreating) await finishChange(change);
      report(machine, 'there is nothing to restart');
    } else {
      refuseIfAny(await probePorts(planProbes([machine]), () => host));
      const running = facts.hasData ? [] : await findRunning(host, others, options.create);
      if (!facts.releases.includes(wanted.release)) await upload(host, machine, release);
      await host.checkSettings(wanted);
      if (!facts.hasData) await enter(host, machine, running, options);
      await beginChange({
        ...change,
        cluster: facts.hasData ? facts.cluster : (parseToken(options.token ?? '')?.cluster ?? null),
      });
      await finishChange(change);
    }

    await host.finishCreation();
  } finally {
    await lock.release();
  }
}

/** A worker has no token with which to ask the cluster, so this relies on what the process reports. */
function findLocalProblem(name: string, { status }: UnitFacts): string | null {
  const [, node = name] = /^registered as (.*)/.exec(status) ?? [];
  if (node !== name)
    throw new GiveUp(
      `it serves the node ${node}, because its name belongs to an earlier worker. Run quorate nodes remove ${name}, uninstall Quorate here, and run this command again`,
    );
  return /^(serves|registered as) /.test(status)
    ? null
    : `its process ${status || 'has not reported yet'}`;
}

function checkRequest(
  machine: Reached,
  { create, token, out, recoveryKeyFile }: InstallOptions,
): string[] {
  const { name, role, facts, wanted } = machine;
  if (facts.hasData) {
    const installed = getVersion(facts.installed?.release ?? wanted.release);
    if (runsManager(machine) && isOlder(getVersion(wanted.release), installed))
      return [
        `${name} has release ${installed}, and an older release may be unable to read its data. To go back, use quorate cluster apply, which asks the cluster first.`,
      ];

    const cluster = parseToken(token ?? '')?.cluster ?? facts.cluster;
    return facts.cluster === null || cluster === facts.cluster
      ? []
      : [`${name} belongs to another cluster than the token does.`];
  }

  if (!create) {
    const roles = { agent: ['admin'], manager: ['manager', 'admin'], worker: ['worker', 'admin'] }[
      role
    ];
    return roles.includes(parseToken(token ?? '')?.role ?? '')
      ? []
      : [
          `${name} is empty. To join a cluster, give --token-file with a token of the role ${roles[0]}. To create a new cluster, give --create.`,
        ];
  }

  if (!runsManager(machine))
    return [`${name} is a worker, and only a manager or an agent can create a cluster.`];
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

/** The other managers that listen on their port. A new cluster must have none. */
async function findRunning(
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

async function enter(
  host: Host,
  { wanted, facts }: Reached,
  running: readonly Machine[],
  options: InstallOptions,
): Promise<void> {
  const { create, token, out, recoveryKeyFile } = options;
  if (facts.isDiskMissing) await host.stopIfEmpty();
  await host.install(wanted, facts.record?.cluster ?? null);

  if (!create) {
    report(host.machine, 'joining the cluster');
    if (await host.stopIfEmpty())
      await host.join(getApiUrl(running[0] as Machine), token as string);
  } else if (!facts.isFounding) {
    const adminToken = await found(host, recoveryKeyFile);
    createTokenFile(out as string).write(adminToken);
    report(host.machine, `the first admin token is in ${out}`);
  }
}
