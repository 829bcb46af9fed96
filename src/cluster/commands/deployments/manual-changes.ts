/* Keeps a deployment, and a later rollback, from undoing what a user has done to one service. */

import type { Outcome } from '../../../model/command.js';
import type { DeploymentHistory, FormerService } from '../../../model/deployment.js';
import { getMaxReplicas, type Service } from '../../../model/service.js';
import type { ApplyContext } from '../../state/state.js';
import { changeService } from '../change-service.js';
import { putHistory } from './history.js';

type Command = Parameters<typeof changeService>[1];

/** Like `changeService`, but also updates the deployments of the service's application. */
export function changeServiceByHand(context: ApplyContext, command: Command): Outcome {
  const before = context.state.services.byId.get(command.id);
  const outcome = changeService(context, command);
  if (outcome.code === 'ok' && before) recordChange(context, command, before);
  return outcome;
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

  const { plan, steps } = history;
  return {
    ...history,
    plan: plan && { ...plan, former: plan.former.map(scale) },
    steps: steps.map((step) => ({ ...step, services: step.services.map(scale) })),
  };
}
