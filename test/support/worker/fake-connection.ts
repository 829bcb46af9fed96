import { Managers } from '../../../src/client/managers/find-leader.ts';
import type { Transport } from '../../../src/protocol/transport.ts';
import type { Clock, Timer } from '../../../src/shared/clock.ts';
import type { Random } from '../../../src/shared/random.ts';
import type { ConnectionPort, HeartbeatConfig } from '../../../src/worker/connection/port.ts';

/**
 * A worker's connection to a fake cluster that supports only calls. It looks the leader up, and
 * sends empty reports as heartbeats.
 */
export function createFakeConnection(
  transport: Transport,
  addresses: readonly string[],
  clock: Clock,
  random: Random,
): ConnectionPort {
  const managers = new Managers({ addresses, transport, clock, random });
  let heartbeat: { readonly to: HeartbeatConfig; timer: Timer } | null = null;
  let broken = new AbortController();

  const sendHeartbeat = (): void => {
    if (heartbeat === null) return;
    const { address, nodeId, session, intervalMs: everyMs } = heartbeat.to;
    heartbeat.timer = clock.after(everyMs, sendHeartbeat);
    if (session === 0) return;

    void transport
      .call(
        address,
        'reportNode',
        { params: { id: nodeId }, query: {}, body: { session, items: [] } },
        { timeoutMs: 2 * everyMs },
      )
      .then((result) => {
        // A silent connection is closed, together with its streams.
        if (result.kind !== 'unreachable') return;
        broken.abort();
        broken = new AbortController();
      });
  };

  return {
    call: async (address, route, input, options) => {
      const result = await transport.call(address, route, input, options);
      if (route === 'registerNode' && result.kind === 'ok') managers.succeeded(address);
      return result;
    },
    watch: (address, input, options) =>
      transport.watch(address, input, {
        ...options,
        signal: AbortSignal.any([options.signal, broken.signal]),
      }),
    findLeader: async (timeoutMs) => {
      // The fake followers relay nothing, so a newly learned leader must answer first.
      if (managers.addresses.length === 1)
        for (let round = 0; round < 3; round++) await managers.check();
      return managers.find(timeoutMs);
    },
    markFailed: (address, status, leader) => {
      managers.failed(address, status);
      if (leader === undefined || leader === null) return;
      managers.learn([leader]);
      managers.target = leader;
    },
    addManagers: (more) => managers.learn(more),
    holdLease: () => {
      throw new Error('no attempt of these tests is exclusive');
    },
    setHeartbeat: (to) => {
      heartbeat?.timer.cancel();
      heartbeat = to === null ? null : { to, timer: clock.after(to.intervalMs, sendHeartbeat) };
    },
    summary: () => managers.summary(),
    permanentError: () => null,
    close: async () => {
      heartbeat?.timer.cancel();
      heartbeat = null;
      managers.close();
    },
  };
}
