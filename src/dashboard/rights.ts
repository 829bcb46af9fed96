import { createContext } from 'preact';
import { allows, type Rights } from '../model/access/permissions.ts';
import { mayCall, type RouteName } from '../protocol/routes.ts';
import type { ViewProps } from './view-props.ts';

/**
 * `role` is null if the cluster needs no tokens, and everything is then allowed. `scope` has the
 * queues to which the token is limited, if any.
 */
export type Caller = Pick<ViewProps, 'role' | 'scope'> & Pick<Rights, 'controlsQueues'>;

/** Who uses the page, for components far below the view. */
export const CurrentCaller = createContext<Caller>({ role: 'read', scope: undefined });

export const toRights = ({ role, scope, controlsQueues }: Caller): Rights | null =>
  role === null ? null : { role, queues: scope, controlsQueues };

/** Whether to show a button that calls this route. */
export const can = (caller: Caller, route: RouteName): boolean => mayCall(toRights(caller), route);

export const canRunPrograms = ({ role }: Caller): boolean =>
  role === null || allows(role, 'execute');
