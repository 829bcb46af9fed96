import { existsSync } from 'node:fs';
import { LocalTransport } from '../client/local-transport.js';
import type { RunningManager } from '../manager/manager.js';
import { chooseVolumeKeeper } from '../manager/volume-turns.js';
import { sleep, systemClock } from '../shared/clock.js';
import { readNodeId } from '../worker/identity.js';
import { getNodeFolder, readAccess } from './files.js';

const RETRY_MS = 500;
const TIMEOUT_MS = 5000;
/** How long a node keeps the volumes while it and another both have tasks for them. */
const TURN_MS = 5000;

/** The other agents of the directory. */
export interface Joiners {
  readonly isEmpty: () => boolean;
  /** Resolves when the next one connects. */
  readonly next: () => Promise<void>;
  /** Tells all agents, this one too, the number of the node that must have the volumes. */
  readonly announceKeeper: (nodeNumber: number) => void;
}

/**
 * The agents of a directory have one directory for volumes, whose lock one worker holds at a time: the
 * keeper. This chooses it, and moves the volumes to its node. The cluster refuses that until the keeper
 * has declared them, and while an attempt may still run on them.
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
  let turn = { number: ownNumber, startedAt: systemClock.nowMs() };
  joiners.announceKeeper(ownNumber);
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
    const listOthers = () =>
      [...nodes.slice(turn.number), ...nodes.slice(0, turn.number - 1)].flatMap(
        (each) => each ?? [],
      );
    const last = nodes[turn.number - 1];
    const isOver = systemClock.nowMs() - turn.startedAt > TURN_MS;
    const number =
      joiners.isEmpty() || last?.state !== 'ready'
        ? ownNumber
        : nodes.indexOf(chooseVolumeKeeper(state, last, listOthers(), isOver)) + 1;
    if (number !== turn.number) turn = { number, startedAt: systemClock.nowMs() };
    const { id: node, volumes: declared } = nodes[number - 1] ?? {};
    // Each announcement makes the workers take one step.
    if (!declared || listOthers().some((each) => each.state === 'ready' && each.volumes !== null))
      joiners.announceKeeper(number);
    if (!declared || node === undefined) continue;
    const left = [...state.volumes.byName.values()].filter(
      ({ nodeId }) => nodeId !== node && ids.includes(nodeId),
    );
    // Early in a turn, the node's last registration may still be on its way.
    const isSettled = left.length === 0 && isOver && last?.id === node;
    if (isSettled && joiners.isEmpty()) await joiners.next();
    transport.setToken(readAccess(config.directory)?.token ?? '');
    for (const { name, id, generation = 0 } of left) {
      const copy = declared.find((each) => each.name === name && each.id === id);
      if (copy === undefined || (copy.generation ?? 0) < generation) continue;
      // After a crash of its writer, the volume itself looks like a copy that was made too early.
      const input = {
        params: { id: name },
        query: {},
        body: { nodeId: node, allowOutdated: true },
      };
      await transport.call(config.at.api, 'moveVolume', input, { timeoutMs: TIMEOUT_MS });
    }
  }
}
