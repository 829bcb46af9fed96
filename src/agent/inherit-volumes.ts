import { existsSync } from 'node:fs';
import { LocalTransport } from '../client/local-transport.js';
import type { RunningManager } from '../manager/manager.js';
import { sleep, systemClock } from '../shared/clock.js';
import { readNodeId } from '../worker/identity.js';
import { getNodeFolder, readAccess } from './files.js';

const RETRY_MS = 500;
const TIMEOUT_MS = 5000;

/**
 * The agents of a directory have one directory for volumes, which the agent with the manager uses.
 * Moves the volumes of the others' nodes to this one's. The cluster refuses that until this worker
 * has declared them, and while an attempt may still run on them. Resolves when none is left.
 */
export async function inheritVolumes(manager: RunningManager, nodeNumber: number): Promise<void> {
  const { replica, config } = manager;
  const getFolder = (number: number): string => getNodeFolder(config.directory, number);
  const others = new Set<string | null>();
  for (let number = 1; existsSync(getFolder(number)); number++)
    if (number !== nodeNumber) others.add(readNodeId(getFolder(number)));
  if (others.size === 0) return;
  const transport: LocalTransport = new LocalTransport(
    manager.local.connect((response) => transport.onResponse(response)),
    systemClock,
  );
  for (; !replica.isStopping; await sleep(systemClock, RETRY_MS)) {
    const [read] = await Promise.allSettled([replica.read()]);
    const node = readNodeId(getFolder(nodeNumber));
    if (read.status === 'rejected' || node === null) continue;
    const left = [...replica.state.volumes.byName.values()].filter(
      ({ nodeId }) => nodeId !== node && others.has(nodeId),
    );
    if (left.length === 0) return;
    const declared = [...replica.state.nodes.values()].find(({ id }) => id === node)?.volumes ?? [];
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
