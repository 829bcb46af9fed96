/** The errors that several handlers share. */

import type { GatedOption } from '../../cluster/commands/cluster-version.ts';
import type { NodeEntry } from '../../cluster/state/state.ts';
import type { TaskId } from '../../model/ids.ts';
import type { ClusterVersion } from '../../model/versions.ts';
import { QuorateError } from '../../protocol/errors.ts';

export const taskNotFound = (id: string | TaskId): QuorateError =>
  new QuorateError(
    'taskNotFound',
    `there is no task ${id}: it was never submitted, or was deleted after its retention. The id of a workflow's member is WORKFLOW:MEMBER`,
  );
export const scheduleNotFound = (id: string): QuorateError =>
  new QuorateError('scheduleNotFound', `there is no schedule ${id}; quorate schedules lists them`);
export const volumeNotFound = (name: string): QuorateError =>
  new QuorateError('volumeNotFound', `there is no volume ${name}: quorate volumes lists them`);
export const channelNotFound = (name: string): QuorateError =>
  new QuorateError('channelNotFound', `there is no channel ${name}: quorate channels lists them`);
export const secretNotFound = (id: string): QuorateError =>
  new QuorateError('secretNotFound', `there is no secret ${id}: quorate secrets lists them`);

export const serviceNotFound = (id: string): QuorateError =>
  new QuorateError('serviceNotFound', `there is no service ${id}: quorate services lists them`);
export const nodeNotFound = (id: string): QuorateError =>
  new QuorateError('nodeNotFound', `there is no node ${id}: it never registered, or was removed`);

/**
 * The error for a worker whose session (the number of its registration) has ended. If the node
 * still has that number, the session can only have ended because the node was lost.
 */
export function superseded(id: string, session: number, node: NodeEntry | undefined): QuorateError {
  if (node?.session === session)
    return new QuorateError(
      'sessionSuperseded',
      `node ${id} was lost during session ${session}, and its tasks run elsewhere: register again`,
    );
  return new QuorateError(
    'sessionSuperseded',
    `session ${session} of node ${id} was replaced by session ${node?.session ?? 0}: register again, or stop if another worker serves this node`,
  );
}

/** The message for an option that managers of the previous release would be unable to read. */
export const formatTooEarly = (
  { option, version }: GatedOption,
  { number }: ClusterVersion,
): string =>
  `${option} needs cluster version ${version}, and version ${number} is in effect until the upgrade is finished. quorate status shows when that will happen, and quorate upgrade finish finishes it now`;

/** The error for a call that exceeds a limit on open calls. The caller may retry in a second. */
export const tooManyCalls = (reason: string): QuorateError =>
  new QuorateError('overloaded', reason, 1000);
