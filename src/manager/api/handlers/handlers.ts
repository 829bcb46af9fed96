/** Combines the handlers of all routes, and forwards calls that only the leader can handle. */

import type { RequestInput, ResponseOf } from '../../../protocol/http.ts';
import type { Route } from '../../../protocol/routes/route.ts';
import { isWrite, type JsonRoute, routes } from '../../../protocol/routes.ts';
import { divergedError } from '../../replica/errors.ts';
import type { Replica } from '../../replica/replica.ts';
import type { ApiHandlers, CallContext } from '../api.ts';
import { certificateHandlers } from './access/certificates.ts';
import { loginHandlers, tokenHandlers } from './access/tokens.ts';
import { backupHandlers } from './backups/backups.ts';
import { backupStoreHandlers } from './backups/store.ts';
import { volumeTaskHandlers } from './backups/volume-tasks.ts';
import { volumeBackupHandlers } from './backups/volumes.ts';
import { bulkHandlers } from './bulk/bulk.ts';
import { channelHandlers } from './channels.ts';
import { clusterHandlers, prometheusHandlers } from './cluster.ts';
import { deploymentHandlers } from './deployments/deployments.ts';
import { auditHandlers } from './events/audit.ts';
import { eventHandlers } from './events/events.ts';
import { failureHandlers } from './failures/failures.ts';
import { forward } from './forward.ts';
import { LateWrites } from './late-writes.ts';
import { managerHandlers } from './managers.ts';
import { deletedLogHandlers } from './nodes/deleted-logs.ts';
import { nodeHandlers } from './nodes/nodes.ts';
import { workerHandlers } from './nodes/workers.ts';
import type { HandlersOptions } from './options.ts';
import { overviewHandlers } from './overview.ts';
import { groupHandlers } from './queues/groups.ts';
import { pauseHandlers, queueHandlers } from './queues/queues.ts';
import { scheduleHandlers } from './schedules/schedules.ts';
import { discoveryHandlers } from './services/discovery.ts';
import { execHandlers } from './services/exec.ts';
import { secretHandlers } from './services/secrets.ts';
import { serviceHandlers } from './services/services.ts';
import { taskStreamHandlers } from './steps/stream.ts';
import { deleteHandlers } from './tasks/delete.ts';
import { fileHandlers } from './tasks/files.ts';
import { logHandlers } from './tasks/logs.ts';
import { purgeHandlers } from './tasks/purge.ts';
import { taskHandlers } from './tasks/tasks.ts';
import { usageHandlers } from './tasks/usage.ts';
import { waitHandlers } from './tasks/waits.ts';
import { volumeHandlers } from './volumes.ts';
import { workflowHandlers } from './workflows/workflows.ts';

export function createHandlers(options: HandlersOptions): ApiHandlers {
  const local: ApiHandlers = {
    ...taskHandlers(options),
    ...waitHandlers(options),
    ...taskStreamHandlers(options),
    ...bulkHandlers(options),
    ...workflowHandlers(options),
    ...logHandlers(options),
    ...fileHandlers(options),
    ...scheduleHandlers(options),
    ...serviceHandlers(options),
    ...deploymentHandlers(options),
    ...discoveryHandlers(options),
    ...execHandlers(options),
    ...volumeHandlers(options),
    ...volumeBackupHandlers(options),
    ...volumeTaskHandlers(options),
    ...secretHandlers(options),
    ...channelHandlers(options),
    ...nodeHandlers(options),
    ...usageHandlers(options),
    ...workerHandlers(options),
    ...managerHandlers(options),
    ...clusterHandlers(options),
    ...overviewHandlers(options),
    ...failureHandlers(options),
    ...pauseHandlers(options),
    ...queueHandlers(options),
    ...groupHandlers(options),
    ...purgeHandlers(options),
    ...deleteHandlers(options),
    ...deletedLogHandlers(options),
    ...prometheusHandlers(options),
    ...tokenHandlers(options),
    ...loginHandlers(options),
    ...auditHandlers(options),
    ...eventHandlers(options),
    ...certificateHandlers(options),
    ...backupHandlers(options),
    ...backupStoreHandlers(options),
  };

  const lateWrites = new LateWrites(options.replica);
  // Streams are never forwarded, because the reader of a stream chooses another manager itself.
  const routed = Object.entries<Route>(routes)
    .filter(([, { stream }]) => stream !== true)
    .map(([name]) => [name, handleOrForward(options, name as JsonRoute, local, lateWrites)]);
  return { ...local, ...Object.fromEntries(routed) };
}

/**
 * Whether a write must wait for the cluster's first command batch. Writes are checked against the
 * cluster version, which that batch sets. There is no need to wait while founding managers are
 * still missing, because the cluster accepts no commands from callers then. `minVoters` is 0 once
 * those managers have joined.
 */
const awaitsFirstBatch = (replica: Replica): boolean =>
  replica.state.revision === 0 && replica.isLeader && replica.members.book.minVoters === 0;

/** Handles the call or forwards it to the leader, as the table of routes defines. */
function handleOrForward<Name extends JsonRoute>(
  options: HandlersOptions,
  name: Name,
  local: ApiHandlers,
  lateWrites: LateWrites,
) {
  const handle = local[name] as (
    input: RequestInput<Name>,
    context: CallContext,
  ) => Promise<ResponseOf<Name>>;
  // Only routes marked `leader` need the leader. Only `local` routes are still served if this
  // manager's state has diverged from that of the others.
  const { where } = routes[name];

  return (input: RequestInput<Name>, context: CallContext): Promise<ResponseOf<Name>> => {
    const { replica } = options;
    const { divergence } = replica.verifier;
    if (divergence !== null && where !== 'local') return Promise.reject(divergedError(divergence));

    const { consistency, view } = input.query as { consistency?: string; view?: string };
    // If the leader cannot give its view, this manager's own view is better than none.
    if (view === 'leader' && !replica.isLeader)
      return forward(options, name, { ...input, query: {} } as typeof input, context).catch(() =>
        handle(input, context),
      );

    if (where !== 'leader') return handle(input, context);

    const { stamp, caller } = context;
    const refusal = stamp === undefined ? null : lateWrites.admit(name, stamp, caller);
    if (refusal !== null) return Promise.reject(refusal);

    // The empty proposal serves only to wait until a batch has been applied.
    if (isWrite(name) && awaitsFirstBatch(replica))
      return replica.propose([], 0, 'internal').then(() => handle(input, context));

    const isHandledHere = consistency === 'stale' || replica.isLeader || replica.isStopping;
    return isHandledHere ? handle(input, context) : forward(options, name, input, context);
  };
}
