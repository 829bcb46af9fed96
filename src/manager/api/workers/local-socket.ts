import { errorToProblem, isPermanent, type QuorateError } from '../../../protocol/errors.ts';
import type { Socket, SocketEvents } from '../../../protocol/worker-messages.ts';
import type { WorkQueue } from '../../overload/work-queue.ts';
import type { Caller } from '../../shared/roles.ts';
import type { AccessRule, Admission } from '../access/authorizer.ts';
import { type AcceptedConnection, CONNECT_RULE, type WorkerGateway } from './gateway.ts';
import { createInbox, createMessageBudget } from './inbox.ts';

/** Replaces the WebSocket of a worker whose connections run in the manager's thread. */
export function openLocalSocket(
  gateway: WorkerGateway,
  { authorizer, work }: { readonly authorizer: Admission | null; readonly work: WorkQueue },
  authorization: string | undefined,
  events: SocketEvents,
): Socket {
  // `accept` sets these two once the worker is authorized. Earlier messages are dropped.
  let connection: AcceptedConnection | null = null;
  let receive = (_data: Buffer): void => {};
  let isClosed = false;

  const end = (...reason: Parameters<SocketEvents['onClosed']>): void => {
    if (isClosed) return;
    isClosed = true;
    process.nextTick(() => {
      // The close waits in the work queue, behind the messages that came before it.
      if (connection !== null) work.add('worker', connection.closed);
      events.onClosed(...reason);
    });
  };

  // Deliver on the next tick, because neither side expects a callback from within its own `send`.
  const createSocket = (deliver: (text: string) => void): Socket => ({
    send: (text, onWritten) =>
      process.nextTick(() => {
        if (!isClosed) deliver(text);
        onWritten?.();
      }),
    close: () => end('closed'),
  });

  const admit = authorizer && ((rule: AccessRule) => authorizer.admit(rule, authorization, null));
  const accept = (caller: Caller | null): void => {
    if (isClosed) return;
    const managerSocket = createSocket((text) => events.onText(text));
    connection = gateway.accept(managerSocket, { caller, admit });
    receive = createInbox(connection, managerSocket, work, createMessageBudget());
    // A gateway that is shutting down has closed the socket again.
    if (!isClosed) events.onOpen();
  };
  const refuse = (error: QuorateError): void => {
    const permanentError = isPermanent(error.code) ? errorToProblem(error) : undefined;
    end(`${error.code}: ${error.message}`, permanentError);
  };

  // `admit` may throw or reject. Either way, the caller has its socket before any event arrives.
  Promise.resolve()
    .then(() => admit?.(CONNECT_RULE) ?? null)
    .then(accept, refuse);

  return {
    ...createSocket((text) => receive(Buffer.from(text))),
    sendFrame: (frame) => process.nextTick(() => connection?.onFrame(Buffer.from(frame))),
  };
}
