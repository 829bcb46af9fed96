/**
 * Queues the messages of a worker until the gateway can handle them. A message is parsed only when
 * its turn has come, so its kind is recognized here by its first bytes.
 */

import { errorToProblem } from '../../../protocol/errors.ts';
import { getOldSpaceBytes } from '../../../shared/heap-size.ts';
import type { WorkClass, WorkQueue } from '../../overload/work-queue.ts';
import { MAX_TEXT_DEPTH, tooDeep } from '../../shared/json-size.ts';
import { MIN_SCANNED_LENGTH } from '../http/bodies.ts';
import { MIN_COUNTED_BYTES, ParseBudget, scanJson } from '../http/parse-budget.ts';
import type { AcceptedConnection } from './gateway.ts';

/** Enough for any result of 1 MiB. */
const MIN_BUDGET_BYTES = 40 << 20;
const CALL_PREFIX = /^\{\s*"id":\s*(\d+),/;
/** Heartbeats and hellos skip the queue, so that a busy manager is not mistaken for dead. */
const KEEPALIVE_PREFIX = /^\{\s*"(heartbeat|hello)"/;
/** An exclusive attempt is killed if its renewal is late, so a renewal may overtake reports. */
const RENEWAL_PREFIX = /^\{"id":\d+,"call":"renewLeases"/;
const MAX_KEEPALIVE_BYTES = 2048;
/** A connection is not read while this many of its messages wait. */
const MAX_QUEUED_MESSAGES = 16;

/** Separate from the budget of requests, so that submits cannot block reports. */
export const createMessageBudget = (): ParseBudget =>
  new ParseBudget(Math.max(MIN_BUDGET_BYTES, getOldSpaceBytes() / 8));

/** Returns the function that passes a worker's messages through the budget and the work queue. */
export function createInbox(
  connection: AcceptedConnection,
  socket: { send(text: string): void; pause?(): void; resume?(): void },
  work: WorkQueue,
  budget: ParseBudget,
): (data: Buffer) => void {
  let queued = 0;
  let workClass: WorkClass = 'worker';
  const enqueue = (data: Buffer, onHandled?: () => void): void => {
    // A worker that is rejoining after an election gets the higher priority `control`. The class
    // changes only while no message is waiting, so that messages keep their order.
    if (queued === 0) workClass = connection.isRejoining() ? 'control' : 'worker';
    const isRenewal = RENEWAL_PREFIX.test(data.toString('latin1', 0, 48));

    queued++;
    if (queued === MAX_QUEUED_MESSAGES) socket.pause?.();
    work.add(isRenewal ? 'control' : workClass, () => {
      const wasFull = queued === MAX_QUEUED_MESSAGES;
      queued--;
      if (wasFull) socket.resume?.();
      connection.onMessage(data.toString(), onHandled);
    });
  };

  return (data) => {
    const text = data.length <= MAX_KEEPALIVE_BYTES ? data.toString() : '';
    if (KEEPALIVE_PREFIX.test(text)) {
      // Even a message that skips the queue lets Raft's messages go first.
      work.serveConsensus();
      return connection.onMessage(text);
    }

    if (data.length < MIN_COUNTED_BYTES) return enqueue(data);
    const scan = data.length >= MIN_SCANNED_LENGTH ? scanJson(data) : null;
    const isTooDeep = scan !== null && scan.depth > MAX_TEXT_DEPTH;
    const reserved = isTooDeep ? tooDeep() : budget.reserve(data, scan?.heapBytes);
    if (typeof reserved === 'number') return enqueue(data, () => budget.release(reserved));

    // The message is rejected. Only a call has an id to respond to. Any other long message is a
    // piece of output that this manager asked for, and that request will time out.
    const id = CALL_PREFIX.exec(data.toString('latin1', 0, 32))?.[1];
    if (id !== undefined)
      socket.send(JSON.stringify({ id: Number(id), problem: errorToProblem(reserved) }));
  };
}
