/**
 * Serves a task's stream, which has the chunks that the steps of its handler have emitted. A cursor
 * has the form `STREAM-PART-POSITION`: the id of the stream, followed by an offset within it.
 *
 * The stream is stored in numbered parts, along with the history of the handler's steps. `headerOf`
 * returns the summary of that history, which is in memory.
 */

import {
  getStreamEnd,
  readSegments,
  type StreamOffset,
} from '../../../../cluster/queries/steps/stream.ts';
import { headerOf } from '../../../../cluster/state/steps/records.ts';
import { isReset, type Segment } from '../../../../model/steps/stream.ts';
import { FINISHED, type Task } from '../../../../model/task.ts';
import { hasLongInteger } from '../../../../model/util/json-numbers.ts';
import type { StreamPage } from '../../../../protocol/schemas/task-streams.ts';
import type { Replica } from '../../../replica/replica.ts';
import { tooManyCalls } from '../../../shared/errors.ts';
import type { Caller } from '../../../shared/roles.ts';
import { requireDuration } from '../../../tasks/options.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { getClusterRef, requireTask } from '../read-consistency.ts';
import { readTaskView } from '../tasks/view.ts';

/** A page ends with the part that reaches this size. */
const MAX_PAGE_BYTES = 256 << 10;
/** The id of the stream of a task that has not emitted anything. */
const NO_STREAM = '0';
const START: StreamOffset = { part: 0, position: 0 };

/**
 * An offset is only valid in the stream from which it came. The task gets another stream with each
 * new history. The same applies after a restore of the cluster, which gives out positions again,
 * and after a rewind, which withdraws only some chunks of a step.
 */
function getStreamId(replica: Replica, task: Task): string {
  const { id, stream } = headerOf(task);
  if (stream === undefined) return NO_STREAM;

  const rewinds = stream.rewinds === undefined ? '' : `.${stream.rewinds}`;
  return `${getClusterRef(replica).timeline}.${id}${rewinds}`;
}

const formatCursor = (streamId: string, { part, position }: StreamOffset): string =>
  `${streamId}-${part}-${position}`;

const FIRST_CURSOR = formatCursor(NO_STREAM, START);

/** The schema of the request has checked the format. */
function parseCursor(cursor: string) {
  const [streamId, part, position] = cursor.split('-');
  return { streamId, offset: { part: Number(part), position: Number(position) } };
}

/** Whether a reader with this cursor has something to read. The check does not touch the disk. */
export function hasStreamPage(replica: Replica, task: Task, cursor: string): boolean {
  const endCursor = formatCursor(getStreamId(replica, task), getStreamEnd(headerOf(task)));
  return cursor !== endCursor || FINISHED.has(task.status.state);
}

export function readStreamPage(
  replica: Replica,
  task: Task,
  cursor: string,
  caller: Caller | null,
): StreamPage {
  const streamId = getStreamId(replica, task);
  const previous = parseCursor(cursor);
  const isSameStream = previous.streamId === streamId;

  const reader = { state: replica.state, lookup: replica.finished };
  const from = isSameStream ? previous.offset : START;
  const { segments, next, hasMore } = readSegments(reader, headerOf(task), from, MAX_PAGE_BYTES);
  const page = {
    isRestarted: !isSameStream && previous.streamId !== NO_STREAM,
    items: segments.map(toItem),
    cursor: formatCursor(streamId, next),
    hasMore,
  };
  if (hasMore || !FINISHED.has(task.status.state)) return page;
  return { ...page, task: readTaskView(replica, caller, task) };
}

function toItem(segment: Segment): StreamPage['items'][number] {
  // Each chunk is a JSON text.
  const json = `[${segment.chunks.join()}]`;
  const values = JSON.parse(json);
  // A page may be parsed again on its way, by a follower, so only a string can keep the exact text.
  const needsText = JSON.stringify(values) !== json || hasLongInteger(json);
  return {
    type: isReset(segment) ? 'reset' : 'chunks',
    step: segment.name,
    values,
    ...(needsText && { json }),
  };
}

export function taskStreamHandlers({ replica }: HandlersOptions) {
  async function waitForPage(task: Task, waitMs: number, signal: AbortSignal): Promise<void> {
    const waiters = replica.waiters.streams;
    if (waiters.full) {
      const detail = `${waiters.size} calls are waiting for streams here already: ask again without wait`;
      throw tooManyCalls(detail);
    }

    await waiters.wait(task.id, waitMs, signal);
  }

  return implement({
    getStream: async ({ params: { id }, query: { cursor = FIRST_CURSOR, wait } }, context) => {
      const { caller } = context;
      const waitMs = requireDuration('wait', wait);
      await replica.read();

      const task = requireTask(replica, id, caller);
      if (waitMs > 0 && !hasStreamPage(replica, task, cursor))
        await waitForPage(task, waitMs, context.signal);

      // Thousands of readers can be ready at the same moment, so take turns in the work queue.
      await replica.work.yield('request');
      if (replica.isReplacing) await replica.read();
      return readStreamPage(replica, requireTask(replica, id, caller), cursor, caller);
    },
  });
}
