/**
 * What one run of `quorate cluster apply` learns about the machines and the cluster before it makes
 * its plan. "The file" is the user's cluster.yaml, and "the unit" is Quorate's systemd service.
 */
import type { AtMostOnceCounts } from '../../model/tasks/attempts.ts';
import type { ClusterVersionView } from '../../protocol/schemas/cluster.ts';
import type { ManagerView } from '../../protocol/schemas/managers.ts';
import type { NodeView } from '../../protocol/schemas/nodes.ts';
import type { VolumeView } from '../../protocol/schemas/volumes.ts';
import type { Machine } from '../cluster-file.ts';
import { type Role, runsManager, runsWorker } from '../layout.ts';

export interface Installation {
  /** The name of a directory in /opt/quorate/releases: a version, a dash and a checksum. */
  readonly release: string;
  /** The text of the file with the settings. */
  readonly settings: string;
}

export const isSameInstallation = (a: Installation | null, b: Installation): boolean =>
  a?.release === b.release && a.settings === b.settings;

export const getVersion = (release: string): string => release.replace(/-[0-9a-f]+$/, '');

/** What a machine had before a change. A run that is interrupted leaves it for the next run. */
export interface Rollback extends Installation {
  /** How many healthy instances each service on the machine had in the whole cluster. */
  readonly services: Readonly<Record<string, number>>;
}

/** Marks a machine as installed by this command. */
export interface MachineRecord {
  readonly name: string;
  readonly role: Role;
  /** The eight digits that identify the cluster in its tokens. Null before the machine joins. */
  readonly cluster: string | null;
}

/** A release that is on a machine. */
export interface Build {
  /** The name of its directory. */
  readonly release: string;
  /** The checksum of the package's files, however the package was compressed (release.ts). */
  readonly contents: string;
  /** The id of its Node.js. */
  readonly runtime: string;
}

/** The machine in service on which a run has begun the `prepare` script with this checksum. */
export interface Preparing {
  readonly name: string;
  readonly checksum: string;
}

/**
 * What a run with --restore leaves on the managers' machines for the next run (backups/plan.ts).
 */
export interface RestoreRecord {
  /** The name of the machine that gets the backup. */
  readonly founder: string;
  readonly isDrill: boolean;
  /** The id of the backup in the store, or the path of its file. */
  readonly backup: string;
  /**
   * The machines that had no data when a run of this restore reached them. Their volumes are
   * restored.
   */
  readonly reinstalled?: readonly string[];
  /** Absent until the founder has read the backup. */
  readonly atMostOnce?: AtMostOnceCounts | undefined;
  /** The remaining fields describe the old cluster at the time of the backup. */
  readonly createdAt: number;
  readonly clusterId: string;
  /** Tells the old cluster from the restored cluster, which has the same id but a new timeline. */
  readonly timeline: string;
  readonly managers: readonly { readonly name: string; readonly api: string }[];
}

export interface UnitFacts {
  /** crashing: the process has exited, and systemd will start it again. */
  readonly state: 'running' | 'starting' | 'stopping' | 'crashing' | 'stopped';
  /** Changes with each start of the process. */
  readonly invocation: string;
  /** What the process has last told systemd about itself. */
  readonly status: string;
}

export interface MachineFacts {
  readonly machineId: string;
  /** As `uname -sm` prints it. */
  readonly system: string;
  readonly hasSystemd: boolean;
  readonly missingTools: readonly string[];
  /** The machine's clock is ahead of this computer's by at least `minMs` and at most `maxMs`. */
  readonly clock: { readonly minMs: number; readonly maxMs: number };
  readonly freeMiB: { readonly releases: number; readonly data: number };
  readonly record: MachineRecord | null;
  /** The settings, units and data of Quorate that exist, whoever has put them there. */
  readonly traces: readonly string[];
  /** Whether the data directory belongs to a member. A directory that is only prepared does not. */
  readonly hasData: boolean;
  /** Whether the machine has been a member, and the disk with its data is gone (disks.ts). */
  readonly isDiskMissing: boolean;
  /** As in `MachineRecord`, but taken from the data if possible. */
  readonly cluster: string | null;
  /** Whether the directory is prepared to create a cluster, and its recovery key has been saved. */
  readonly isFounding: boolean;
  /** Whether the machine has begun a creation that no run has finished. */
  readonly isCreating: boolean;
  readonly restoring: RestoreRecord | null;
  readonly hasJoinToken: boolean;
  readonly unit: UnitFacts;
  /** Whether systemd starts the unit at boot. */
  readonly isEnabled: boolean;
  /**
   * Whether the program needrestart has been told not to restart the unit after library updates.
   */
  readonly hasNeedrestartRule: boolean;
  /** The names of the directories of the uploaded releases. `builds` describes their contents. */
  readonly releases: readonly string[];
  readonly builds: readonly Build[];
  /** The ids of the uploaded builds of Node.js. */
  readonly runtimes: readonly string[];
  /** What the next start will use. */
  readonly installed: Installation | null;
  /** What the last start has used. Null if there was none since the machine booted. */
  readonly started: Installation | null;
  readonly rollback: Rollback | null;
  /** The checksum of the last `prepare` script that has succeeded. */
  readonly prepared: string | null;
  /** The checksum of a `prepare` script that has ended in a reboot which no run has confirmed. */
  readonly rebootedFor: string | null;
  readonly preparing: Preparing | null;
}

/** A machine of the file that has answered. */
export interface Reached extends Machine {
  readonly facts: MachineFacts;
  /** The release and the settings that the file asks for. */
  readonly wanted: Installation;
}

export interface Unreached extends Machine {
  readonly reason: string;
  /** Set if the machine answers, but lacks its data disk. `reason` is then a whole message. */
  readonly isDiskMissing?: true;
}

export type NodeFacts = Pick<NodeView, 'id' | 'state' | 'address' | 'stopping' | 'session'>;

/** The members, as the leader sees them. */
export interface Members {
  readonly managers: readonly Pick<ManagerView, 'name' | 'api' | 'role' | 'lag' | 'silentMs'>[];
  readonly nodes: readonly NodeFacts[];
}

/** A cluster whose leader answers. */
export interface LedCluster extends Members {
  readonly kind: 'led';
  readonly id: string;
  readonly version: ClusterVersionView;
  readonly volumes: readonly Pick<VolumeView, 'name' | 'nodeId' | 'state'>[];
}

export type ClusterFacts =
  | LedCluster
  /** `voters` are those that a running manager knows, or null if no manager has answered. */
  | { readonly kind: 'leaderless'; readonly voters: readonly string[] | null }
  /** The cluster has a leader, but this run has no token that the leader accepts. */
  | { readonly kind: 'leaderUnreached'; readonly leader: string };

export const isVoter = ({ role }: Pick<ManagerView, 'role'>): boolean =>
  role === 'leader' || role === 'follower';

/** While a manager is being replaced, two managers have its name. This finds the new manager. */
export const findManager = ({ managers }: Members, name: string) =>
  managers.find((manager) => manager.name === name && manager.role !== 'replaced');

export const findNode = ({ nodes }: Members, name: string): NodeFacts | undefined =>
  nodes.find(({ id }) => id === name);

/** Whether the leader is connected to this manager. `silentMs` is the time without a connection. */
export const isConnected = (members: Members, name: string): boolean =>
  findManager(members, name)?.silentMs === 0;

/** A busy follower is always a few entries behind. `ok-to-stop` makes the exact check. */
const MAX_LAG = 1000;

/** Returns why the machine does not serve the cluster, or null if it does. */
export function findProblem(machine: Machine, unit: UnitFacts, members: Members): string | null {
  const { name } = machine;
  if (unit.state !== 'running') return `its process is ${unit.state}`;

  if (runsManager(machine)) {
    const manager = findManager(members, name);
    if (manager === undefined) return 'its manager has not joined the cluster';
    if (!isConnected(members, name)) return 'its manager is not connected to the leader';
    if (members.managers.some((other) => other.name === name && other.role === 'replaced'))
      return 'its manager has not replaced the previous one yet';
    const isBehind = manager.lag === null || manager.lag > MAX_LAG;
    if (manager.role !== 'leader' && isBehind)
      return 'its manager has not caught up with the leader';
  }

  const node = findNode(members, name);
  const lacksNode = node === undefined || node.state === 'lost' || node.stopping;
  if (runsWorker(machine) && lacksNode) return 'its worker is not registered';
  return null;
}
