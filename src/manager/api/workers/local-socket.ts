import { errorToProblem, isPermanent, type QuorateError } from '../../../protocol/errors.js';
import type { Socket, SocketEvents } from '../../../protocol/worker-messages.js';
import type { WorkQueue } from '../../shared/work-queue.js';
import type { AccessRule, Authorizer } from '../access/authorizer.js';
import { type AcceptedConnection, CONNECT_RULE, type WorkerGateway } from './gateway.js';
import { createInbox, createMessageBudget } from './inbox.js';

/** Replaces the WebSocket of a worker whose connections run in the manager's thread. */
export function openLocalSocket(
  gateway: WorkerGateway,
  { authorizer, work }: { readonly authorizer: Authorizer | null; readonly work: WorkQueue },
  authorization: string | undefined,
  events: SocketEvents,
): Socket {
  let connection: AcceptedConnection | null = null;
  let receive = (_data: Buffer): void => {};
  let isClosed = false;

  const end = (...why: Parameters<SocketEvents['onClosed']>): void => {
    if (isClosed) return;
    isClosed = true;
    process.nextTick(() => {
      if (connection !== null) work.add('worker', connection.closed);
      events.onClosed(...why);
    });
  };

  // Deliver on the next tick, because neither side expects a callback from within its own `send`.
  const createEnd = (deliver: (text: string) => void): Socket => ({
    send: (text, onWritten) =>
      process.nextTick(() => {
        if (!isClosed) deliver(text);
        onWritten?.();
      }),
    close: () => end('closed'),
  });

  const admit = authorizer && ((rule: AccessRule) => authorizer.admit(rule, authorization, null));
  Promise.resolve()
    .then(() => admit?.(CONNECT_RULE) ?? null)
    .then(
      (caller) => {
        if (isClosed) return;
        const socket = createEnd((text) => events.onText(text));
        connection = gateway.accept(socket, { caller, admit });
        receive = createInbox(connection, socket, work, createMessageBudget());
        if (!isClosed) events.onOpen();
      },
      (error: QuorateError) =>
        end(
          `${error.code}: ${error.message}`,
          isPermanent(error.code) ? errorToProblem(error) : undefined,
        ),
    );

  return createEnd((text) => receive(Buffer.from(text)));
}
