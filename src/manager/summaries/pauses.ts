import { ALL_SERVICES, ALL_TASKS } from '../../cluster/state/queues/paused.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { inScope, type Scope } from '../../model/access/scope.ts';
import { toWallTime } from '../../model/dates.ts';
import type { PausesResponse } from '../../protocol/schemas/cluster.ts';

/**
 * The paused queues of a scope. `paused` maps the names of queues to times, and has two special
 * keys. ALL_TASKS pauses the whole cluster, and is listed with the queue null. ALL_SERVICES extends
 * that pause to services, and is not listed.
 */
export const listPauses = (
  { paused, clockSegments }: ClusterState,
  scope: Scope,
): PausesResponse['paused'] =>
  [...paused]
    .filter(([name]) => name === ALL_TASKS || (name !== ALL_SERVICES && inScope(scope, name)))
    .map(([name, sinceMs]) => ({
      queue: name === ALL_TASKS ? null : name,
      pausedAt: toWallTime(clockSegments, sinceMs),
    }));
