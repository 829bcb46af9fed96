/** The routes that list the deployments of an application, and that roll an application back. */

import { planRollback } from '../../../../cluster/commands/deployments/roll-back.ts';
import { checkApplication } from '../../../../cluster/queries/deployments/applications.ts';
import { listServicesOf } from '../../../../cluster/queries/services/secrets.ts';
import type { ClusterState } from '../../../../cluster/state/state.ts';
import { findOutOfScope, scopeOf } from '../../../../model/access/scope.ts';
import {
  type Deployment,
  type DeploymentHistory,
  findInterruptedRollback,
  getLatest,
  isResumedRollback,
  listRollbackTargets,
} from '../../../../model/deployment.ts';
import { shell } from '../../../../model/text/shell.ts';
import { must } from '../../../../model/util/invariant.ts';
import { workflowOf } from '../../../../model/workflow.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import { randomString } from '../../../../shared/random.ts';
import type { Replica } from '../../../replica/replica.ts';
import { toDeploymentView } from '../../../services/deployment-views.ts';
import { checkVersionRights } from '../../../services/rights.ts';
import { type Caller, checkContainerLabels, outOfScope } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeOrThrow } from '../propose.ts';
import { untilConsistent } from '../read-consistency.ts';
import { REQUEST_ID_LENGTH } from '../services/services.ts';

export function deploymentHandlers({ replica, random }: HandlersOptions) {
  return implement({
    listDeployments: async ({ params: { id }, query }, { caller = null }) => {
      await untilConsistent(replica, query.consistency);
      const history = findHistory(replica.state, id, caller);
      const deployments = (history?.deployments ?? []).map((deployment) =>
        toDeploymentView(replica, id, deployment, scopeOf(caller)),
      );
      return {
        deployments: deployments.reverse(),
        rollbackTargets: history ? listRollbackTargets(history).reverse() : [],
        revision: replica.state.revision,
      };
    },

    rollbackApplication: async ({ params: { id }, body }, { caller = null }) => {
      await replica.read();
      const requestId = body.requestId ?? randomString(random, REQUEST_ID_LENGTH);
      const history = requireHistory(replica.state, id, caller);
      const begun = findRequest(history, requestId) ?? findRunningRollback(history, body.to);
      if (begun) return toDeploymentView(replica, id, begun, scopeOf(caller));

      const to = body.to === undefined ? chooseTarget(history) : requireTarget(history, body.to);
      checkRights(replica, history, to, caller);
      const latest = getLatest(history).revision;
      const command = {
        type: 'rollbackApplication',
        application: id,
        to,
        latest,
        requestId,
      } as const;
      await proposeOrThrow(replica, command, caller);

      const after = requireHistory(replica.state, id, caller);
      const rollback = findRequest(after, requestId) ?? getLatest(after);
      return toDeploymentView(replica, id, rollback, scopeOf(caller));
    },
  });
}

const conflict = (application: string, reason: string): QuorateError =>
  new QuorateError('deploymentConflict', `application ${application}: ${reason}`);

/** Returns null for an application without deployments. Throws also for that of another team. */
function findHistory(state: ClusterState, name: string, caller: Caller | null) {
  const history = state.deployments.byApplication.get(name) ?? null;
  const isVisible = checkApplication(state, scopeOf(caller), name) === null;
  if (isVisible && (history !== null || hasParts(state, name))) return history;

  const detail = `there is no application ${name}: quorate applications lists them`;
  throw new QuorateError('applicationNotFound', detail);
}

const hasParts = (state: ClusterState, name: string): boolean =>
  listServicesOf(state, name).length > 0 ||
  [...state.volumes.byName.values()].some(({ application }) => application === name) ||
  [...state.schedules.values()].some(({ task }) => task.options.application === name);

function requireHistory(state: ClusterState, name: string, caller: Caller | null) {
  const history = findHistory(state, name, caller);
  if (history !== null) return history;
  throw conflict(
    name,
    'it has no recorded deployment: use quorate services rollback for each service',
  );
}

const findRequest = ({ deployments }: DeploymentHistory, id: string): Deployment | undefined =>
  deployments.find(({ requestId }) => requestId === id);

/** If two people notice the same fault, the second must not go back further or undo the first. */
function findRunningRollback(history: DeploymentHistory, to: number | undefined) {
  const latest = getLatest(history);
  const isRunning = latest.state === 'progressing' && latest.rollbackTo !== null;
  return isRunning && (to === undefined || to === latest.rollbackTo) ? latest : undefined;
}

const NO_TARGET = 'it has no earlier successful deployment to return to: apply a file instead';

/** The previous successful deployment, but not a release that a user has already tried to leave. */
function findDefaultTarget(history: DeploymentHistory): number | undefined {
  const targets = listRollbackTargets(history);
  const previous = targets.at(-1);
  if (previous === undefined) return undefined;

  const wanted = findInterruptedRollback(history, previous)?.rollbackTo ?? previous;
  return targets.includes(wanted) ? wanted : previous;
}

/** The latest deployment, or the failed fix after which the cluster has finished a rollback. */
function getLatestRequested(history: DeploymentHistory): Deployment {
  const latest = getLatest(history);
  return isResumedRollback(latest) && latest.state === 'succeeded'
    ? must(history.deployments.at(-2), 'the last two deployments are kept')
    : latest;
}

function chooseTarget(history: DeploymentHistory): number {
  const { application, plan } = history;
  const target = findDefaultTarget(history);
  const { number, failure, rollbackTo } = getLatestRequested(history);

  // A script that rolls back whenever `apply` fails would otherwise undo a good deployment.
  const hasGoneBack = failure !== null && rollbackTo === null && plan === null;
  if (hasGoneBack) {
    const advice =
      target === undefined
        ? 'there is no earlier deployment to return to'
        : shell`to go further back, run quorate applications rollback ${application} --to ${target}`;
    throw conflict(
      application,
      `deployment ${number} has failed, and was already taken back: ${advice}`,
    );
  }

  if (target === undefined) throw conflict(application, NO_TARGET);
  return target;
}

function requireTarget(history: DeploymentHistory, given: number): number {
  const { application, deployments } = history;
  const targets = listRollbackTargets(history);
  // A rollback stands for the deployment to which it has returned.
  const target = deployments.find(({ number }) => number === given)?.rollbackTo ?? given;
  if (targets.includes(target)) return target;

  if (targets.length === 0) throw conflict(application, NO_TARGET);
  const reason = `it cannot return to deployment ${given}: choose one of ${targets.join(', ')}`;
  throw conflict(application, reason);
}

/** Throws unless the caller could apply the old definitions. */
function checkRights(
  replica: Replica,
  history: DeploymentHistory,
  to: number,
  caller: Caller | null,
) {
  if (caller === null) return;

  const { restored, schedules } = planRollback(replica.state, history, to);
  for (const { before } of restored) checkVersionRights(replica, before.settings, before, caller);

  for (const { task } of schedules.flatMap(({ before }) => before ?? [])) {
    const foreign = findOutOfScope(scopeOf(caller), task);
    if (foreign !== null) throw outOfScope(caller, foreign);

    const { template, members } = workflowOf(task) ?? {};
    for (const { run } of [task, ...(template ? [template] : []), ...(members ?? [])]) {
      const denial = checkContainerLabels(run, caller);
      if (denial !== null) throw new QuorateError('permissionDenied', denial);
    }
  }
}
