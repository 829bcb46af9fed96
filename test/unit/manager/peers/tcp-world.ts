import { setTimeout as delay } from 'node:timers/promises';
import { type ServerId, serverId } from '../../../../raft/ids.ts';
import { type BootRecord, nextBoot } from '../../../../src/manager/peers/copied-disks.ts';
import { createTcpTransport, type TcpTransport } from '../../../../src/manager/peers/peers.ts';
import type { PeerKeys } from '../../../../src/manager/peers/tls.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { directoryOf, founded } from '../../../support/manager/bootstrapped.ts';
import { freePort } from '../../../support/manager/process-helpers.ts';
import { waitUntil } from '../../../support/wait.ts';
import type { TransportWorld } from './transport-contract.ts';

/** Real sockets on loopback, with TLS if `getKeys` returns keys. */
export async function tcpWorld(
  getKeys: (id: ServerId) => PeerKeys | null = () => null,
): Promise<TransportWorld> {
  const ids = [1, 2, 3].map(serverId);
  const open: { id: ServerId; transport: TcpTransport }[] = [];
  const ports = new Map<ServerId, number>();
  for (const id of ids) ports.set(id, await freePort());
  const cluster = founded(3, { peer: (id) => `127.0.0.1:${ports.get(serverId(id))}` });
  const starts = new Map<ServerId, BootRecord>();

  return {
    open(id) {
      const start = nextBoot(starts.get(id) ?? null, undefined, `w${open.length}`);
      starts.set(id, start);
      const transport = createTcpTransport({
        clusterId: 'c',
        addresses: { peer: `127.0.0.1:${ports.get(id)}`, api: 'http://127.0.0.1:2' },
        serverId: id,
        name: `m${id}`,
        start,
        members: directoryOf(cluster),
        listen: { host: '127.0.0.1', port: ports.get(id) as number },
        keys: getKeys(id),
        logger: silentLogger,
      });
      open.push({ id, transport });
      return transport;
    },
    until: (condition, what) => waitUntil(what, condition),
    idle: () => delay(50),
    async close() {
      for (const { transport } of open) await transport.close();
    },
  };
}
