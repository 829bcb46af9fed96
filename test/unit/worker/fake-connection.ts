import { Managers } from '../../../src/client/managers.js';
import type { Clock, Timer } from '../../../src/clock.js';
import type { CallPort } from '../../../src/protocol/transport.js';
import type { Random } from '../../../src/random.js';
import type { BeatOrder, LinePort } from '../../../src/worker/connection/port.js';

/**
 * A worker's line to a fake cluster that supports only calls. It looks the leader up, and sends
 * empty reports as heartbeats.
 */
export function calledLine(
  call: CallPort,
  addresses: readonly string[],
  clock: Clock,
  random: Random,
): LinePort {
  const managers = new Managers({ addresses, call, clock, random });
  let beating: { readonly to: BeatOrder; timer: Timer } | null = null;
  let broken = new AbortController();
  const beat = (): void => {
    if (beating === null) return;
    const { address, nodeId, session, everyMs } = beating.to;
    beating.timer = clock.after(everyMs, beat);
    void call
      .call(
        address,
        'reportNode',
        { params: { id: nodeId }, query: {}, body: { session, items: [] } },
        { timeoutMs: 2 * everyMs },
      )
      .then((result) => {
        // A silent line is closed, together with its streams.
        if (result.kind !== 'unreachable') return;
        broken.abort();
        broken = new AbortController();
      });
  };
  return {
    call: async (address, route, input, options) => {
      const result = await call.call(address, route, input, options);
      if (route === 'registerNode' && result.kind === 'ok') managers.succeeded(address);
      return result;
    },
    watch: (address, input, options) =>
      call.watch(address, input, {
        ...options,
        signal: AbortSignal.any([options.signal, broken.signal]),
      }),
    find: (timeoutMs) => managers.find(timeoutMs),
    failed: (address, said, leader) => {
      managers.failed(address, said);
      if (leader === undefined || leader === null) return;
      managers.learn([leader]);
      managers.target = leader;
    },
    learn: (more) => managers.learn(more),
    beat: (to) => {
      beating?.timer.cancel();
      beating = to === null ? null : { to, timer: clock.after(to.everyMs, beat) };
    },
    summary: () => managers.summary(),
    refusal: () => null,
    close: async () => {
      beating?.timer.cancel();
      beating = null;
      managers.close();
    },
  };
}
