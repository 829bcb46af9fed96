/**
 * Limits a token with the grant `controlsQueues`. The authorizer admits such a token to the routes
 * that pause, resume and update, and these checks refuse the requests that still need `operate`.
 */

import { allows, mayChangeQueueSetting } from '../../../../model/access/permissions.ts';
import { fieldError, QuorateError } from '../../../../protocol/errors.ts';
import type { Caller } from '../../../shared/roles.ts';

const hasOnlyGrant = (caller: Caller | null): caller is Caller =>
  caller !== null && !allows(caller.role, 'operate');

export function requireRightToSettings(caller: Caller | null, changes: object): void {
  if (!hasOnlyGrant(caller)) return;

  const other = Object.keys(changes).find((name) => !mayChangeQueueSetting(caller, name));
  if (other === undefined) return;
  const reason = `${caller.name} may change only the limits of a queue, and this setting needs the role operate: leave it out, or ask for another token`;
  throw fieldError([other], reason, '', 'permissionDenied');
}

export function requireRightToPauseCluster(caller: Caller | null): void {
  if (hasOnlyGrant(caller))
    throw new QuorateError(
      'permissionDenied',
      `${caller.name} may pause and resume only single queues, and the whole cluster needs the role operate: name a queue, or ask for another token`,
    );
}
