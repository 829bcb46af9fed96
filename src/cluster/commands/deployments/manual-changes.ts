/* Keeps a deployment, and a later rollback, from undoing what a user has done to one service. */

import type { Outcome } from '../../../model/command.ts';
import type { DeploymentHistory, FormerService } from '../../../model/deployment.ts';
import { getMaxReplicas, type Service } from '../../../model/service.ts';
import type { ApplyContext } from '../../state/state.ts';
import { changeService } from '../services/change.ts';
import { putHistory } from './history.ts';
import { mayHaveOverwritten } from './revert-services.ts';

type Command = Parameters<typeof changeService>[1];

/** Like `changeService`, but also updates the deployments of the service's application. */
export function changeServiceByHand(context: ApplyContext, command: Command): Outcome {
  const before = context.state.services.byId.get(command.id);
  const outcome = changeService(context, command);
  if (outcome.code === 'ok' && before) {
    recordChange(context, command, before);
    if (command.type === 'removeService') recordRemovedWriter(context, before);
  }
  return outcome;
}

/**
 * Suppose that a file replaces the database `old` by `next`, which has newer code and the same data,
 * and that a user removes `next`. Nothing would then show that `old` is no longer the last writer of
 * that data, and a rollback would start its old code there.
 */
function recordRemovedWriter(context: ApplyContext, removed: Service): void {
  const { state } = context;
  const history = state.deployments.byApplication.get(removed.application ?? '');
  if (history === undefined) return;

  const correct = (former: FormerService): FormerService => {
    const { isPrunedWriter: _, ...unmarked } = former;
    return mayHaveOverwritten(state, removed, former) ? unmarked : former;
  };
  putHistory(context, mapFormerServices(history, correct));
}

function recordChange(context: ApplyContext, command: Command, before: Service): void {
  const { services, deployments } = context.state;
  const { id } = command;
  const after = services.byId.get(id);
  const history = deployments.byApplication.get(before.application ?? '');
  if (!history || !after) return;

  const { plan } = history;
  if (command.type === 'scaleService')
    putHistory(context, withReplicas(history, id, command.replicas));
  else if (plan === null || after === before) return;
  else if (command.type === 'restartService') {
    // The restart's version runs the same code, so the deployment waits for that version instead.
    const rollouts = plan.rollouts.map((rollout) =>
      rollout.id === id && rollout.version === before.version
        ? { id, version: after.version }
        : rollout,
    );
    putHistory(context, { ...history, plan: { ...plan, rollouts } });
  } else {
    const former = plan.former.filter((entry) => entry.id !== id);
    putHistory(context, { ...history, plan: { ...plan, former } });
  }
}

function withReplicas(history: DeploymentHistory, id: string, count: number): DeploymentHistory {
  const scale = (former: FormerService): FormerService => {
    const { before } = former;
    if (former.id !== id || before === null || before.settings.replicas === null) return former;
    const replicas = Math.min(count, getMaxReplicas(before.template));
    return { ...former, before: { ...before, settings: { ...before.settings, replicas } } };
  };
  return mapFormerServices(history, scale);
}

function mapFormerServices(
  history: DeploymentHistory,
  change: (former: FormerService) => FormerService,
): DeploymentHistory {
  const { plan, steps } = history;
  return {
    ...history,
    plan: plan && { ...plan, former: plan.former.map(change) },
    steps: steps.map((step) => ({ ...step, services: step.services.map(change) })),
  };
}
