/*
 * Agents that share a data directory also share one directory for volumes. Each agent has its own
 * node, and the nodes are numbered from 1. Only one worker at a time holds the lock of a volume,
 * and that worker is called the volume's *keeper*.
 *
 * Suppose that agent 2 has a volume, and exits. The agent with the manager hands the volume on:
 *
 * 1. It chooses a keeper for each volume (scheduler/nodes/volume-rotation.ts), and announces them.
 * 2. The new keeper takes the volume's lock, and declares the volume to the cluster.
 * 3. The agent with the manager asks the cluster to move the volume to the keeper's node.
 *
 * The cluster refuses a move for as long as an attempt may still be using the volume, so these
 * steps are repeated in rounds.
 */
import { existsSync } from 'node:fs';
import { LocalTransport } from '../client/transport/local.ts';
import type { NodeEntry } from '../cluster/state/entries.ts';
import type { ClusterState } from '../cluster/state/state.ts';
import type { RunningManager } from '../manager/manager.ts';
import { generationOf, isSameVolume, type Volume } from '../model/volume.ts';
import { VolumeTurns } from '../scheduler/nodes/volume-rotation.ts';
import { sleep, systemClock } from '../shared/clock.ts';
import { readNodeId } from '../worker/identity.ts';
import { getNodeFolder, readAccess } from './files.ts';
import type { VolumePlan } from './messages.ts';

const ROUND_MS = 500;
const MOVE_TIMEOUT_MS = 5000;
/** For this long after a start or a join, the registration of a node may still be on its way. */
const SETTLE_MS = 5000;

/** The other agents of the directory. */
export interface Joiners {
  readonly isEmpty: () => boolean;
  /** Resolves when the next agent connects. */
  readonly next: () => Promise<void>;
  /** Sends the plan to all agents, including this agent. */
  readonly announce: (plan: VolumePlan) => void;
}

/** What the cluster knows about the agents of the directory. */
interface Survey {
  /** Node number 1 has the index 0. An entry is undefined if the cluster does not know the node. */
  readonly nodes: readonly (NodeEntry | undefined)[];
  readonly own: NodeEntry;
  /** The nodes whose agents are running. */
  readonly live: readonly NodeEntry[];
  /** The volumes on any of `nodes`, apart from those in `deleting`. */
  readonly volumes: readonly Volume[];
  readonly deleting: readonly Volume[];
}

/** Runs until the manager stops. `ownNumber` is the number of this agent's node. */
export async function inheritVolumes(
  manager: RunningManager,
  ownNumber: number,
  joiners: Joiners,
): Promise<void> {
  const { replica, config } = manager;
  // The folder of node 2 exists once a second agent has used the directory.
  const wasEverShared = existsSync(getNodeFolder(config.directory, 2));
  if (!wasEverShared && joiners.isEmpty()) await joiners.next();

  const transport: LocalTransport = new LocalTransport(
    manager.local.connect((response) => transport.onResponse(response)),
    systemClock,
  );
  const turns = new VolumeTurns();
  let settlesAt = systemClock.nowMs() + SETTLE_MS;
  let lastPlan = '';
  /** Brings the local state up to date. Resolves with false if that fails, as without a leader. */
  const catchUp = () =>
    replica.read().then(
      () => true,
      () => false,
    );

  for (; !replica.isStopping; await sleep(systemClock, ROUND_MS)) {
    if (!(await catchUp())) continue;
    const survey = surveyDirectory(replica.state, config.directory, ownNumber, joiners);
    if (survey === null) continue;

    const { volumes, live, own } = survey;
    const keepers = turns.choose(replica.state, volumes, live, own, systemClock.nowMs());
    const misplaced = volumes.filter(({ name }) => !keepers.get(name)?.readyVolumes.includes(name));
    const plan = toPlan(survey, keepers);

    const isCarriedOut = misplaced.length === 0 && live.every(hasOpenedVolumes);
    const isSamePlan = JSON.stringify(plan) === lastPlan;
    const isSettled = isCarriedOut && systemClock.nowMs() > settlesAt && isSamePlan;
    lastPlan = JSON.stringify(plan);

    if (!isSettled) {
      // The workers take one step for each announcement, so even an unchanged plan is sent again.
      joiners.announce(plan);
    } else if (joiners.isEmpty()) {
      // This agent is alone and has all volumes, so there is no work until another agent joins.
      await joiners.next();
      settlesAt = systemClock.nowMs() + SETTLE_MS;
    }

    if (misplaced.length > 0) await moveToKeepers(manager, transport, misplaced, keepers, own);
  }
}

/** Step 3. A volume that its keeper has not declared yet is left for a later round. */
async function moveToKeepers(
  { config }: RunningManager,
  transport: LocalTransport,
  volumes: readonly Volume[],
  keepers: ReadonlyMap<string, NodeEntry>,
  own: NodeEntry,
): Promise<void> {
  transport.setToken(readAccess(config.directory)?.token ?? '');
  for (const volume of volumes) {
    const keeper = keepers.get(volume.name) ?? own;
    if (!hasDeclared(keeper, volume)) continue;
    const request = toMoveRequest(volume, keeper);
    await transport.call(config.at.api, 'moveVolume', request, { timeoutMs: MOVE_TIMEOUT_MS });
  }
}

/** Returns null if this agent's own node has not registered yet. */
function surveyDirectory(
  state: ClusterState,
  directory: string,
  ownNumber: number,
  joiners: Joiners,
): Survey | null {
  const nodeIds: (string | null)[] = [];
  for (let number = 1; existsSync(getNodeFolder(directory, number)); number++)
    nodeIds.push(readNodeId(getNodeFolder(directory, number)));

  const nodes = nodeIds.map((id) => [...state.nodes.values()].find((node) => node.id === id));
  const own = nodes[ownNumber - 1];
  if (own === undefined) return null;

  const ready = nodes.filter((node): node is NodeEntry => node?.state === 'ready');
  const volumes = [...state.volumes.byKey.values()].filter(({ nodeId }) =>
    nodeIds.includes(nodeId),
  );
  return {
    nodes,
    own,
    // The node of an agent that was killed looks ready until its lease runs out.
    live: joiners.isEmpty() ? [own] : ready,
    volumes: volumes.filter((volume) => volume.state !== 'deleting'),
    deleting: volumes.filter((volume) => volume.state === 'deleting'),
  };
}

function toPlan(
  { nodes, own, live, deleting }: Survey,
  keepers: ReadonlyMap<string, NodeEntry>,
): VolumePlan {
  // A live keeper removes a deleted volume itself. A volume that a restore has replaced keeps its
  // files.
  const hasLiveKeeper = (volume: Volume): boolean =>
    live.some(
      (node) => node.id === volume.nodeId && node.volumes?.some(({ id }) => id === volume.id),
    );
  const abandoned = deleting.filter((volume) => !volume.isReplaced && !hasLiveKeeper(volume));

  return {
    keepers: [...keepers].map(([name, node]) => [name, nodes.indexOf(node) + 1]),
    deleted: abandoned.map(({ name, id }) => ({ name, id })),
    isOpen: hasOpenedVolumes(own),
  };
}

const hasOpenedVolumes = (node: NodeEntry): boolean => node.volumes !== null;

/** Whether the keeper has told the cluster that it has the volume's current data. */
function hasDeclared(keeper: NodeEntry, volume: Volume): boolean {
  const copy = keeper.volumes?.find((declared) => isSameVolume(declared, volume));
  return copy !== undefined && generationOf(copy) >= generationOf(volume);
}

/**
 * After a crash of its writer, a volume looks like an outdated copy, so `allowOutdated` is needed.
 */
const toMoveRequest = (volume: Volume, keeper: NodeEntry) => ({
  params: { id: volume.name },
  query: {},
  body: { nodeId: keeper.id, allowOutdated: true },
});
