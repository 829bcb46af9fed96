import { type LogIndex, serverId } from '../../raft/ids.ts';
import { plainConfiguration } from '../../raft/membership.ts';
import { DEFAULT_OPTIONS } from '../../raft/raft-types.ts';
import { openStorage } from '../../storage/engine.ts';
import { createHandlers } from '../manager/api/handlers/handlers.ts';
import { BodyBudget } from '../manager/api/http/body-budget.ts';
import { Replies } from '../manager/api/http/replies.ts';
import { LocalServer } from '../manager/api/local.ts';
import { WorkerRequests } from '../manager/api/workers/requests.ts';
import { encodeAddressBook } from '../manager/membership/address-book.ts';
import { Members } from '../manager/membership/known-managers.ts';
import type { PeerTransport } from '../manager/peers/transport.ts';
import { Replica } from '../manager/replica/replica.ts';
import { DEFAULT_LIMITS, DEFAULT_TIMING, type ManagerConfig } from '../manager/shared/config.ts';
import type { Clock } from '../shared/clock.ts';
import type { Logger } from '../shared/logger.ts';
import { packageVersion } from '../shared/package.ts';
import { systemRandom } from '../shared/random.ts';
import { createMemoryDevice } from './memory-device.ts';

export const ADDRESS = 'http://quorate.invalid';

const CONFIG: ManagerConfig = {
  clusterId: 'test',
  serverId: serverId(1),
  name: 'test',
  directory: '',
  at: { peer: 'quorate.invalid:1', api: ADDRESS },
  listen: { peer: { host: '', port: 0 }, api: { host: '', port: 0 } },
  labels: {},
  replaceAfterMs: 0,
  // A single voter needs no Raft ticks. TestCluster runs the controllers when something is due.
  timing: { ...DEFAULT_TIMING, tickMs: 1e14 },
  limits: DEFAULT_LIMITS,
};

export const NO_PEERS: PeerTransport = {
  async start() {},
  send() {},
  sendHandoff() {},
  sendMachineStatus() {},
  sendWorkerHeartbeats() {},
  flush() {},
  silentMs: () => 0,
  connectedMs: () => 0,
  sendSnapshot: async () => false,
  async close() {},
};
const unreachable = async () => ({ kind: 'unreachable', sent: false, reason: 'no peers' }) as const;

export interface MemoryManager {
  readonly replica: Replica;
  readonly local: LocalServer;
  readonly workerRequests: WorkerRequests;
}

/** Starts a cluster of one real manager, without HTTP, peers or files. */
export async function startMemoryManager(clock: Clock, logger: Logger): Promise<MemoryManager> {
  const { clusterId, serverId: id, name, at } = CONFIG;
  const book = encodeAddressBook({
    timeline: { number: 1, nonce: name },
    nextId: serverId(2),
    minVoters: 0,
    managers: [{ id, name, ...at, labels: {}, votes: true, key: name, replaces: 0 }],
  });

  const shared = { config: CONFIG, clock, random: systemRandom, logger };
  const replica = new Replica({
    ...shared,
    storage: await openStorage(createMemoryDevice(), {
      clusterId,
      serverId: id,
      bootstrap: { ...plainConfiguration([id]), book },
      maxTailBytes: DEFAULT_OPTIONS.maxTailBytes,
      randomIncarnation: () => name,
    }),
    transport: NO_PEERS,
    members: new Members({ index: 0 as LogIndex, text: book }, () => {}),
    onFatal(error) {
      throw error;
    },
  });
  await replica.start();

  const workerRequests = new WorkerRequests(clock);
  const call = { call: unreachable, watch: unreachable, async close() {} };
  const handlers = createHandlers({
    ...shared,
    replica,
    call,
    workerRequests,
    version: packageVersion(),
  });

  const { work } = replica;
  const { maxBodyBytes } = CONFIG.limits;
  const local = new LocalServer({
    handlers,
    work,
    authorizer: null,
    bodies: new BodyBudget(maxBodyBytes),
    replies: new Replies(logger, clock, work, maxBodyBytes),
    clock,
  });
  return { replica, local, workerRequests };
}
