import { existsSync } from 'node:fs';
import { LocalTransport } from '../client/local-transport.js';
import type { RunningManager } from '../manager/manager.js';
import { VolumeTurns } from '../scheduler/nodes/volume-turns.js';
import { sleep, systemClock } from '../shared/clock.js';
import { readNodeId } from '../worker/identity.js';
import { getNodeFolder, readAccess } from './files.js';
import type { VolumePlan } from './messages.js';

const RETRY_MS = 500;
const TIMEOUT_MS = 5000;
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

/**
 * Agents that share a data directory also share one directory for volumes. Only one worker at a
 * time holds the lock of a volume, and that worker is called the volume's keeper.
 *
 * This loop chooses the keepers, announces them, and moves each volume to its keeper's node. The
 * cluster refuses a move until the keeper has declared the volume, and for as long as an attempt
 * may still be using the volume, so the loop keeps trying.
 */
export async function inheritVolumes(
  manager: RunningManager,
  ownNumber: number,
  joiners: Joiners,
): Promise<void> {
  const { replica, config } = manager;
  const getFolder = (number: number): string => getNodeFolder(config.directory, number);
  if (!existsSync(getFolder(2)) && joiners.isEmpty()) await joiners.next();

  const transport: LocalTransport = new LocalTransport(
    manager.local.connect((response) => transport.onResponse(response)),
    systemClock,
  );
  const turns = new VolumeTurns();
  let settlesAt = systemClock.nowMs() + SETTLE_MS;
  let lastPlan = '';
  const catchUp = () =>
    replica.read().then(
      () => true,
      () => false,
    );

  for (; !replica.isStopping; await sleep(systemClock, RETRY_MS)) {
    if (!(await catchUp())) continue;

    const { state } = replica;
    const ids: (string | null)[] = [];
    while (existsSync(getFolder(ids.length + 1))) ids.push(readNodeId(getFolder(ids.length + 1)));
    const nodes = ids.map((id) => [...state.nodes.values()].find((each) => each.id === id));
    const own = nodes[ownNumber - 1];
    if (own === undefined) continue;

    const live = joiners.isEmpty()
      ? [own]
      : nodes.flatMap((node) => (node?.state === 'ready' ? node : []));
    const all = [...state.volumes.byKey.values()].filter(({ nodeId }) => ids.includes(nodeId));
    const volumes = all.filter((each) => each.state !== 'deleting');
    const keepers = turns.choose(state, volumes, live, own, systemClock.nowMs());

    const plan: VolumePlan = {
      keepers: [...keepers].map(([name, node]) => [name, nodes.indexOf(node) + 1]),
      deleted: all
        .filter(
          (each) =>
            each.state === 'deleting' &&
            !each.isReplaced &&
            !live.some(
              (node) => node.id === each.nodeId && node.volumes?.some(({ id }) => id === each.id),
            ),
        )
        .map(({ name, id }) => ({ name, id })),
      isOpen: own.volumes !== null,
    };

    const left = volumes.filter(({ name }) => !keepers.get(name)?.readyVolumes.includes(name));
    const isSettled =
      left.length === 0 &&
      live.every((node) => node.volumes !== null) &&
      systemClock.nowMs() > settlesAt &&
      JSON.stringify(plan) === lastPlan;
    lastPlan = JSON.stringify(plan);
    // Each announcement makes the workers take one step.
    if (!isSettled) joiners.announce(plan);
    else if (joiners.isEmpty()) {
      await joiners.next();
      settlesAt = systemClock.nowMs() + SETTLE_MS;
    }

    if (left.length > 0) transport.setToken(readAccess(config.directory)?.token ?? '');
    for (const { name, id, generation = 0 } of left) {
      const { id: node, volumes: declared } = keepers.get(name) ?? own;
      const copy = declared?.find((each) => each.name === name && each.id === id);
      if (copy === undefined || (copy.generation ?? 0) < generation) continue;
      // `allowOutdated` is needed, because after a crash of its writer, the volume itself looks
      // like an outdated copy.
      const input = {
        params: { id: name },
        query: {},
        body: { nodeId: node, allowOutdated: true },
      };
      await transport.call(config.at.api, 'moveVolume', input, { timeoutMs: TIMEOUT_MS });
    }
  }
}
