import { toWallTime } from '../../../../model/dates.js';
import type { Handlers } from '../../api.js';
import { cursorAt, placeOf } from '../cursors.js';
import { familiesOf } from './error-groups.js';
import type { ClusterTime, WallTime } from '../../../../model/time.js';
import { listSourceOf, pageOfTasks } from '../list-tasks.js';
import type { HandlersOptions } from '../options.js';
import { untilConsistent } from '../reads.js';
import { taskFilter } from '../task-filter.js';

/** The most tasks in one page. */
const LIMIT = 1000;

export function failureHandlers({
  replica,
  clock,
}: HandlersOptions): Pick<Handlers, 'listFailures'> {
  const source = listSourceOf(replica, clock);
  return {
    listFailures: async ({ query }) => {
      const { cursor, consistency, ...rest } = query;
      await untilConsistent(replica, consistency);
      const { queuedSeq, clockSegments: stretches } = replica.state;
      const wanted = {
        filter: taskFilter({ ...rest, state: 'failed' }, stretches),
        limit: LIMIT,
        order: 'newest',
      } as const;
      const { tasks, next, lastScannedAt } = await pageOfTasks(
        source,
        wanted,
        placeOf(replica, cursor),
        queuedSeq,
      );
      const date = (timeMs: ClusterTime): WallTime => toWallTime(replica.state.clockSegments, timeMs);
      const groups = familiesOf(tasks).map((family) => ({
        ...family,
        firstSeenAt: date(family.firstSeenAt),
        lastSeenAt: date(family.lastSeenAt),
      }));
      return {
        groups,
        cursor: cursorAt(replica, next),
        lastScannedAt: lastScannedAt === null ? null : date(lastScannedAt),
      };
    },
  };
}
