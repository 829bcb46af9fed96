import { toWallTime } from '../../../../model/dates.js';
import type { ApiHandlers } from '../../api.js';
import { formatCursor, parseCursor } from '../cursors.js';
import { groupErrors } from './error-groups.js';
import type { ClusterTime, WallTime } from '../../../../model/time.js';
import { createListSource, readTaskPage } from '../list-tasks.js';
import type { HandlersOptions } from '../options.js';
import { untilConsistent } from '../reads.js';
import { taskFilter } from '../task-filter.js';

/** The most tasks in one page. */
const LIMIT = 1000;

export function failureHandlers({
  replica,
  clock,
}: HandlersOptions): Pick<ApiHandlers, 'listFailures'> {
  const source = createListSource(replica, clock);
  return {
    listFailures: async ({ query }, { caller }) => {
      const { cursor, consistency, ...rest } = query;
      await untilConsistent(replica, consistency);
      const { queuedSeq, clockSegments } = replica.state;
      const listOptions = {
        filter: taskFilter({ ...rest, state: 'failed' }, clockSegments, caller?.queues),
        limit: LIMIT,
        order: 'newest',
      } as const;
      const { tasks, next, lastScannedAt } = await readTaskPage(
        source,
        listOptions,
        parseCursor(replica, cursor),
        queuedSeq,
      );
      const date = (timeMs: ClusterTime): WallTime =>
        toWallTime(replica.state.clockSegments, timeMs);
      const groups = groupErrors(tasks).map((group) => ({
        ...group,
        firstSeenAt: date(group.firstSeenAt),
        lastSeenAt: date(group.lastSeenAt),
      }));
      return {
        groups,
        cursor: formatCursor(replica, next),
        lastScannedAt: lastScannedAt === null ? null : date(lastScannedAt),
      };
    },
  };
}
