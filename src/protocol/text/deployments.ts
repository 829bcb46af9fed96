/** How the command line and the dashboard describe a deployment in their lists. */
import { toLocalName } from '../../model/application.ts';
import type { DeploymentView } from '../schemas/deployments.ts';

const VERBS = { create: 'add', update: 'change', remove: 'remove' } as const;
const MAX_NAMED_CHANGES = 8;

/** For example `change web (image, env.TAG), add schedule cleanup`. */
export function describeChanges({
  application,
  changes,
  rollbackTo,
  failure,
}: DeploymentView): string {
  const texts = changes.slice(0, MAX_NAMED_CHANGES).map((change) => {
    const { kind, id, action, fields, kept } = change;
    const name = toLocalName(application, id);
    const subject = kind === 'schedule' ? `schedule ${name}` : name;
    const wasSkipped = kept !== null && findIntervention(failure, change) === null;
    if (rollbackTo !== null && wasSkipped) return `leave ${subject} alone`;

    const hasDetails = action === 'update' && fields.length > 0;
    return `${VERBS[action]} ${subject}${hasDetails ? ` (${fields.join(', ')})` : ''}`;
  });
  if (changes.length > texts.length) texts.push(`and ${changes.length - texts.length} more`);

  const list = texts.join(', ') || 'no changes';
  return rollbackTo === null ? list : `back to ${describeTarget(rollbackTo)}: ${list}`;
}

/** A deployment stays `succeeded` after a rollback, so this says which of its parts no longer run. */
export const listUndone = ({ state, changes }: DeploymentView): string[] =>
  changes.flatMap(({ id, version, now }) =>
    state === 'succeeded' && now?.version != null && now.version < (version ?? 0)
      ? `no longer runs in ${id}, which was rolled back to version ${now.version}`
      : [],
  );

export const describeTarget = (rollbackTo: number): string =>
  rollbackTo === 0 ? 'what ran before deployment 1' : `deployment ${rollbackTo}`;

const INTERVENTIONS = {
  rolloutFailed: null,
  serviceRolledBack: 'rolled back by hand',
  serviceRemoved: 'removed by hand',
} as const;

/** What a user has done to this part, if that has ended the deployment. Otherwise null. */
export function findIntervention(
  failure: Pick<NonNullable<DeploymentView['failure']>, 'cause' | 'serviceId'> | null,
  { kind, id }: { readonly kind: string; readonly id: string },
): string | null {
  return kind === 'service' && failure?.serviceId === id ? INTERVENTIONS[failure.cause] : null;
}
