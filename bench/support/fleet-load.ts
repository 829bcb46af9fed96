/**
 * Thousands of workers in one process: real ones, except that their sockets are in the main thread.
 * They run no-ops, and tasks that hold their slot.
 */

import type { Dial } from '../../src/protocol/worker-messages.ts';
import { systemClock } from '../../src/shared/clock.ts';
import { silentLogger } from '../../src/shared/logger.ts';
import { systemRandom } from '../../src/shared/random.ts';
import { ConnectionClient } from '../../src/worker/connection/client.ts';
import { WorkerKeys } from '../../src/worker/connection/keys.ts';
import { ManagerConnections } from '../../src/worker/connection/manager-connections.ts';
import type { ConnectionCommand, ConnectionEvent } from '../../src/worker/connection/messages.ts';
import type { ConnectionPort } from '../../src/worker/connection/port.ts';
import { createDialer } from '../../src/worker/connection/websocket.ts';
import { defineHandlers, Worker } from '../../src/worker/index.ts';
import { serve } from '../../test/support/processes.ts';

/** Starts workers for the nodes `NAME-0` and so on. Responds when the last one is registered. */
export interface FleetCommand {
  readonly managers: readonly string[];
  readonly token: string | null;
  readonly name: string;
  readonly workers: number;
  readonly slots: number;
}

/** This many workers are created in one pass of the event loop. */
const MADE_AT_ONCE = 50;

/**
 * With TLS at most this many workers join at once. One thread does the cryptography of all, so with
 * thousands every handshake would time out.
 */
const MAX_JOINING = 50;

const handlers = defineHandlers({
  noop: async () => null,
  hold: async (_input: unknown, { signal }) => {
    await new Promise((resolve) => signal.addEventListener('abort', resolve));
    return null;
  },
});

/** Delivers messages once per pass of the event loop, as between two threads. */
function inTurns<What>(take: (what: What) => void): (what: What) => void {
  let waiting: What[] = [];
  return (what) => {
    if (waiting.push(what) > 1) return;
    systemClock.soon(() => {
      const all = waiting;
      waiting = [];
      for (const each of all) take(each);
    });
  };
}

const REFUSAL_TTL_MS = 2000;
const refusedAt = new Map<string, number>();

/** Thousands of refused connections cost a dead manager nothing, but this process much CPU time. */
const shareRefusals =
  (dial: Dial): Dial =>
  (address, events, cluster) => {
    if (Date.now() - (refusedAt.get(address) ?? 0) < REFUSAL_TTL_MS) {
      systemClock.soon(() => events.onClosed('connection refused'));
      return { send() {}, close() {} };
    }
    const onClosed: typeof events.onClosed = (reason, permanentError) => {
      if (/refused/i.test(reason)) refusedAt.set(address, Date.now());
      events.onClosed(reason, permanentError);
    };
    return dial(address, { ...events, onClosed }, cluster);
  };

function openConnections({ managers, token }: FleetCommand, nodeId: string): ConnectionPort {
  const keys = new WorkerKeys({ token, nodeId, file: null }, systemClock);
  const client: ConnectionClient = new ConnectionClient({
    managers,
    clock: systemClock,
    post: inTurns((command: ConnectionCommand) => connections.handle(command)),
    onClose: () => keys.close(),
  });
  const tell = inTurns((word: ConnectionEvent) => client.onMessage(word));
  const connections = new ManagerConnections({
    dial: shareRefusals(createDialer(keys)),
    clock: systemClock,
    random: systemRandom,
    blockedMs: () => 0,
    emit: tell,
  });
  return client;
}

serve<FleetCommand, number>(async (order) => {
  const startedMs = performance.now();
  const starts: Promise<void>[] = [];
  for (let at = 0; at < order.workers; at += 1) {
    const nodeId = `${order.name}-${at}`;
    const worker = new Worker({
      nodeId,
      managers: order.managers,
      connection: openConnections(order, nodeId),
      capacity: { cpuMillis: 0, memoryMiB: 0, slots: order.slots },
      handlers,
      exec: false,
      dataDir: null,
      logger: silentLogger,
    });
    starts.push(worker.start());
    if (order.token !== null) await starts[at - MAX_JOINING];
    if (at % MADE_AT_ONCE === MADE_AT_ONCE - 1)
      await new Promise((resolve) => setImmediate(resolve));
  }

  await Promise.all(starts);
  return performance.now() - startedMs;
});
