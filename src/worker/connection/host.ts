/** The other side of thread.ts: holds the connections of workers, and watches their main loop. */

import type { Dial } from '../../protocol/worker-messages.ts';
import { systemClock } from '../../shared/clock.ts';
import { systemRandom } from '../../shared/random.ts';
import { adoptTrustedCas, type TrustedCas } from '../../shared/trusted-cas.ts';
import type { WorkerCredentials } from './keys.ts';
import { watchMainLoop } from './main-loop.ts';
import { ManagerConnections } from './manager-connections.ts';
import type { ConnectionCommand, ConnectionEvent } from './messages.ts';
import {
  type CredentialsCommand,
  type Envelope,
  MESSAGE_COUNT,
  sharedClock,
  type ThreadData,
} from './thread.ts';
import type { Warn } from './token-rotation.ts';

/** Creates what opens the sockets of one worker. */
export type OpenDialer = (
  credentials: WorkerCredentials,
  warn: Warn,
) => {
  readonly dial: Dial;
  readonly usesSystemCas?: boolean;
  setToken(token: string): void;
  close(): void;
};

/** Serves the workers at the other end of the port, until this thread ends. */
export function hostConnections(data: ThreadData, openDialer: OpenDialer): void {
  const { counts, port } = data;
  let blockedMs: (() => number) | null = null;
  /** PERF: all messages of one iteration of the event loop are posted as one. */
  let events: Envelope<ConnectionEvent>[] = [];

  function emit(worker: number, event: ConnectionEvent): void {
    const isPostPlanned = events.length > 0;
    events.push([worker, event]);
    if (isPostPlanned) return;

    systemClock.soon(() => {
      port.postMessage(events);
      events = [];
      // Wakes a main thread that waits in callSync().
      Atomics.add(counts, MESSAGE_COUNT, 1);
      Atomics.notify(counts, MESSAGE_COUNT);
    });
  }

  const workers = new Map<
    number,
    { readonly connections: ManagerConnections; readonly dialer: ReturnType<OpenDialer> }
  >();

  function open(worker: number, credentials: WorkerCredentials, cas: TrustedCas | null): void {
    if (cas !== null) adoptTrustedCas(cas);
    blockedMs ??= watchMainLoop(data);
    const dialer = openDialer(credentials, (text) => emit(worker, { type: 'warning', text }));
    const options = {
      dial: dialer.dial,
      usesSystemCas: dialer.usesSystemCas === true,
      clock: sharedClock,
      random: systemRandom,
      blockedMs,
      emit: (event: ConnectionEvent) => emit(worker, event),
    };
    workers.set(worker, { connections: new ManagerConnections(options), dialer });
  }

  port.on('message', (commands: readonly Envelope<ConnectionCommand | CredentialsCommand>[]) => {
    for (const [worker, command] of commands) {
      const hosted = workers.get(worker);
      if (command.type === 'open') open(worker, command.credentials, command.cas);
      else if (command.type === 'token') hosted?.dialer.setToken(command.token);
      else hosted?.connections.handle(command);

      if (command.type === 'close') {
        hosted?.dialer.close();
        workers.delete(worker);
      }
    }
  });
}
