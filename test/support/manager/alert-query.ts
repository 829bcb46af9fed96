import type { ClusterState } from '../../../src/cluster/state/state.js';
import type { AlertQuery } from '../../../src/manager/alerts/sources.js';
import type { Scope } from '../../../src/model/access/scope.js';

/** Asks for the alerts of a scope at the state's own time. */
export const toAlertQuery = (state: ClusterState, scope: Scope): AlertQuery => ({
  state,
  scope,
  nowMs: state.nowMs,
});
