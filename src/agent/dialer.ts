import type { RunningManager } from '../manager/manager.ts';
import { bearer } from '../protocol/token.ts';
import type { Socket, SocketEvents } from '../protocol/worker-messages.ts';
import type { OpenDialer } from '../worker/connection/host.ts';

/**
 * Connects an agent's worker to the manager: over a WebSocket while another agent runs the manager,
 * and in memory once this agent runs the manager itself.
 */
export class AgentDialer {
  #openRemote: OpenDialer | null = null;
  #manager: Promise<RunningManager> | null = null;

  async loadWebSockets(): Promise<void> {
    this.#openRemote = (await import('../worker/connection/websocket.ts')).openDialer;
  }

  /** From now on, connections wait for the manager that the returned function receives. */
  expectManager(): (manager: RunningManager) => void {
    const started = Promise.withResolvers<RunningManager>();
    this.#manager = started.promise;
    return started.resolve;
  }

  /** `loadWebSockets` or `expectManager` must have been called first. */
  readonly open: OpenDialer = (credentials, warn) => {
    const remote = this.#openRemote?.(credentials, warn);
    let token = credentials.token ?? '';
    return {
      dial: (address, events, cluster) =>
        this.#manager === null
          ? (remote?.dial(address, events, cluster) as Socket)
          : dialWhenStarted(this.#manager, token, events),
      setToken(latest) {
        token = latest;
        remote?.setToken(latest);
      },
      close: () => remote?.close(),
    };
  };
}

function dialWhenStarted(
  started: Promise<RunningManager>,
  token: string,
  events: SocketEvents,
): Socket {
  let socket: Socket | null = null;
  const dialing = started.then((manager) => {
    socket = manager.dial(bearer(token), events);
  });
  return {
    send: (text, onWritten) => socket?.send(text, onWritten),
    close: () => void dialing.then(() => socket?.close()),
  };
}
