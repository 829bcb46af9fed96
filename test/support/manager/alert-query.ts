import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { AlertQuery } from '../../../src/manager/alerts/sources.ts';
import type { Scope } from '../../../src/model/access/scope.ts';

/** Asks for the alerts of a scope at the state's own time. */
export const toAlertQuery = (state: ClusterState, scope: Scope): AlertQuery => ({
  state,
  scope,
  nowMs: state.nowMs,
});
