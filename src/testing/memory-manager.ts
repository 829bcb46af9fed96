import { type LogIndex, serverId } from '../../raft/ids.js';
import { plainConfiguration } from '../../raft/membership.js';
import { DEFAULT_OPTIONS } from '../../raft/raft-types.js';
import { openStorage } from '../../storage/engine.js';
import { createHandlers } from '../manager/api/handlers/handlers.js';
import { BodyBudget } from '../manager/api/http/body-budget.js';
import { Replies } from '../manager/api/http/replies.js';
import { LocalServer } from '../manager/api/local.js';
import { WorkerRequests } from '../manager/api/workers/requests.js';
import { encodeAddressBook } from '../manager/membership/address-book.js';
import { Members } from '../manager/membership/known-managers.js';
import type { PeerTransport } from '../manager/peers/transport.js';
import { Replica } from '../manager/replica/replica.js';
import { DEFAULT_LIMITS, DEFAULT_TIMING, type ManagerConfig } from '../manager/shared/config.js';
import type { Clock } from '../shared/clock.js';
import type { Logger } from '../shared/logger.js';
import { packageVersion } from '../shared/package.js';
import { systemRandom } from '../shared/random.js';
import { createMemoryDevice } from './memory-device.js';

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
