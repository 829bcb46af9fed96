/* The commands that change an existing service without a new definition. */

import type { CommandOf, Outcome } from '../../../model/command.ts';
import { listSecretIds } from '../../../model/secret.ts';
import {
  getMaxReplicas,
  getVersion,
  type Service,
  type ServiceVersion,
} from '../../../model/service.ts';
import { shell } from '../../../model/text/shell.ts';
import { volumesOf } from '../../../model/volume.ts';
import { getServingPins, pinSecrets } from '../../queries/services/secrets.ts';
import { isSame, runsTheSame } from '../../queries/services/services.ts';
import type { ApplyContext } from '../../state/state.ts';
import { asRollback, putService, restoreVersion, settleRollback } from './rollouts.ts';
import { checkSecrets } from './secrets.ts';
import {
  addVersion,
  checkService,
  checkVersionCount,
  conflict,
  getKeptDigest,
  pickSettings,
  withSettings,
} from './services.ts';

/** How many of its latest restarts and rollbacks a service remembers, to recognize repeats. */
const MAX_REQUEST_IDS = 8;

/**
 * Refuses a restart of, or a rollback to, a version that is still held at its rollout gate. Either
 * command would bypass the version's `dependsOn` and `beforeRollout`.
 */
const neverStarted = (id: string, { number }: ServiceVersion): Outcome =>
  conflict(
    id,
    `version ${number} has not passed its dependsOn and beforeRollout: apply it instead`,
  );

/** Applies a user's command to scale, restart, roll back or remove an existing service. */
export function changeService(
  context: ApplyContext,
  command: CommandOf<'scaleService' | 'restartService' | 'rollbackService' | 'removeService'>,
): Outcome {
  const { state, index } = context;
  const { id } = command;
  const ok: Outcome = { code: 'ok', revision: index };
  const existing = state.services.byId.get(id);
  if (existing === undefined) return { code: 'serviceNotFound', id };

  if (command.type === 'removeService') {
    if (!existing.isRemoving) putService(context, { ...existing, isRemoving: true });
    return ok;
  }

  if (existing.isRemoving) return conflict(id, 'it is being removed: apply it again to keep it');
  if (command.type === 'scaleService') return scaleService(context, existing, command.replicas);

  // A client repeats a request whose response was lost. The repeat must not begin another rollout.
  if (existing.requestIds.includes(command.requestId)) return ok;
  const tooMany = checkVersionCount(context, id);
  if (tooMany !== null) return tooMany;
  const requestIds = [...existing.requestIds, command.requestId].slice(-MAX_REQUEST_IDS);
  const service = { ...existing, requestIds };

  return command.type === 'restartService'
    ? restartService(context, service, command)
    : rollbackService(context, service, command);
}

function scaleService(context: ApplyContext, existing: Service, replicas: number): Outcome {
  const { id } = existing;
  const { template, tokenId } = getVersion(existing);
  if (existing.replicas === null)
    return conflict(id, 'it is global, with one instance on each matching node: add nodes');
  if (replicas > 1 && template.task.exclusive === true)
    return conflict(id, 'it is exclusive, and can have at most one replica');
  if (replicas > getMaxReplicas(template))
    return conflict(id, 'its volume has one writer, so it can have at most one replica');

  // Scaling applies to all versions, so that a rollback does not undo it. Null means global.
  const isUnchanged = existing.versions.every(
    ({ settings }) => settings.replicas === null || settings.replicas === replicas,
  );
  if (isUnchanged) return { code: 'ok', revision: existing.revision };

  const settings = { ...pickSettings(existing), replicas };
  const error = checkService(context, { type: 'upsertService', settings, template, tokenId });
  if (error !== null) return error;

  putService(context, withSettings(context, existing, settings, { isScale: true }));
  return { code: 'ok', revision: context.index };
}

/** Rolls out a copy of the desired version, with the current values of its secrets. */
function restartService(
  context: ApplyContext,
  service: Service,
  command: CommandOf<'restartService'>,
): Outcome {
  const { state, index } = context;
  const { id } = service;
  const current = getVersion(service);
  const { template } = current;

  if (current.hold) return neverStarted(id, current);
  if (command.migrate && template.beforeRollout === undefined)
    return conflict(id, 'it has no beforeRollout, so there is no migration to run');
  const unset = checkSecrets(state, listSecretIds(template.task));
  if (unset !== null) return unset;

  // A `hold` makes the copy wait for a new `beforeRollout` task, while the current version serves.
  const gate = command.migrate && { hold: { previous: current.number, taskId: null } };
  const renewed = { imageDigest: getKeptDigest(current), ...pinSecrets(state, template) };
  const copy = { ...current, ...renewed, ...gate };
  putService(context, addVersion(context, settleRollback(state, service), copy));
  return { code: 'ok', revision: index };
}

function rollbackService(
  context: ApplyContext,
  service: Service,
  command: CommandOf<'rollbackService'>,
): Outcome {
  const { state, index } = context;
  const { id } = service;
  const target = service.versions.find(({ number }) => number === command.version);
  if (target === undefined) {
    const numbers = service.versions.map(({ number }) => number).join(', ');
    return conflict(id, `it has no version ${command.version}: choose one of ${numbers}`);
  }
  if (target.hold) return neverStarted(id, target);
  if (target === getVersion(service)) return { code: 'ok', revision: index };

  const deleted = volumesOf(target.template.task).find(
    ({ name }) => !state.volumes.byName.has(name),
  );
  if (deleted !== undefined)
    return conflict(
      id,
      `version ${target.number} uses volume ${deleted.name}, which does not exist: to start with an empty one, run ${shell`quorate volumes create ${deleted.name} NODE`}`,
    );
  const unset = checkSecrets(state, listSecretIds(target.template.task));
  if (unset !== null) return unset;

  putService(context, returnToVersion(context, service, target));
  return { code: 'ok', revision: index };
}

/**
 * Rolls a service back to `target`. The secrets that `target` used may have been revoked since. If
 * the service now runs with other values, it gets a copy of `target` that uses those values.
 */
export function returnToVersion(
  context: ApplyContext,
  service: Service,
  target: ServiceVersion,
): Service {
  const pins = pinSecrets(context.state, target.template, getServingPins(service));
  const restored = restoreVersion(context, service, target);
  if (isSame(pins.secrets, target.secrets)) return asRollback(restored);

  const current = getVersion(service);
  // A twin runs exactly what the copy will run, so its instances are kept instead of replaced.
  const isTwin = runsTheSame(current, target) && isSame(current.secrets, pins.secrets);
  const withCopy = addVersion(
    context,
    restored,
    { ...getVersion(restored), ...pins },
    isTwin ? current : undefined,
  );
  return asRollback(withCopy);
}
