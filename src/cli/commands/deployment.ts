/**
 * Lets `apply` and `applications rollback` wait for a deployment, and report what each part of the
 * application runs afterwards. The deployment's state decides the exit code. The services are read
 * only to inform the user, so a failure to read them never changes the outcome.
 */

import type { Client } from '../../client/client.ts';
import { DeploymentError } from '../../client/services/deployment.ts';
import { formatRelease } from '../../model/text/differences.ts';
import { shell } from '../../model/text/shell.ts';
import type { DeploymentView } from '../../protocol/schemas/deployments.ts';
import type { ServiceView } from '../../protocol/schemas/services.ts';
import { findIntervention } from '../../protocol/text/deployments.ts';
import { describeProblem } from '../../protocol/text/instances.ts';
import { systemClock } from '../../shared/clock.ts';
import { printStderr } from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { tryRead } from '../lib/command.ts';
import {
  createProgressPrinter,
  listProbationRemarks,
  listRemarks,
  printOutput,
} from './rollout.ts';

type Change = DeploymentView['changes'][number];
/** A service or a schedule. */
export type Part = Pick<Change, 'kind' | 'id'>;

/** A list of all services costs the manager more than a deployment's state, so it is read less. */
const PROGRESS_EVERY_MS = 1000;
const MAX_RUN_CHARS = 120;

/**
 * Prints the progress to stderr, and after a failure the last output of the task that failed. The
 * result has no error if the deployment has succeeded.
 */
export async function followDeployment(
  client: Client,
  application: string,
  number: number,
  timeout: number,
  printProgress = createProgressPrinter(),
): Promise<{ readonly deployment: DeploymentView; readonly error: DeploymentError | null }> {
  let lastState = '';
  let nextListAt = 0;
  const onProgress = async ({ state, changes, failure }: DeploymentView): Promise<void> => {
    const hasNewState = state !== lastState;
    lastState = state;
    if (hasNewState && state === 'rollingBack') {
      const cause = failure === null ? '' : ` because of ${failure.serviceId}`;
      printStderr(`deployment ${number} has failed${cause}, so its services go back`);
    }
    if (!hasNewState && systemClock.nowMs() < nextListAt) return;

    const changedIds = new Set(
      changes.filter(({ kind }) => kind === 'service').map(({ id }) => id),
    );
    const services = await tryRead(client.services.list());
    nextListAt = systemClock.nowMs() + PROGRESS_EVERY_MS;
    for (const service of services ?? []) if (changedIds.has(service.id)) printProgress(service);
  };

  try {
    const options = { deployment: number, timeout, onProgress };
    return { deployment: await client.applications.waitFor(application, options), error: null };
  } catch (error) {
    if (!(error instanceof DeploymentError)) throw error;
    const { deployment } = error;
    if (deployment.failure !== null) printOutput(deployment.failure);
    return { deployment, error };
  }
}

/** Prints what the deployment's parts run now, and likewise the other parts of its file. */
export async function printSummary(
  client: Client,
  deployment: DeploymentView,
  partsOfFile: readonly Part[] = [],
): Promise<void> {
  const { application, number, state, changes } = deployment;
  const toTitle = ({ kind, id }: Part): string => `${kind} ${id}`;
  const parts = new Map([...partsOfFile, ...changes].map((part) => [toTitle(part), part]));

  const descriptions = await Promise.all(
    Array.from(parts, async ([title, { kind, id }]) => {
      const change = changes.find((other) => other.kind === kind && other.id === id);
      const service = kind === 'service' ? await tryRead(client.services.get(id)) : null;
      const isKnown = service !== null;
      const runs = isKnown ? describeRunning(service) : change?.now?.runs;

      const heading = `  ${title} (${describeOutcome(deployment, change)})`;
      const remarks = [change?.kept?.text ?? [], isKnown ? listProblems(service) : []].flat();
      if (isKnown && service.probation?.version === change?.version)
        remarks.unshift(...listProbationRemarks(service));
      return [runs ? `${heading}: ${runs}` : heading, ...remarks.map((text) => `      ${text}`)];
    }),
  );

  const verdict = state === 'succeeded' ? `deployment ${number} has succeeded, and ` : '';
  printStderr(`${verdict}${application} now runs:`);
  for (const line of descriptions.flat()) printStderr(sanitize(line));
}

const DONE = { create: 'added', update: 'updated', remove: 'removed' } as const;

/** What the deployment has done to a part in the end. */
function describeOutcome(
  { state, rollbackTo, failure }: DeploymentView,
  change: Change | undefined,
): string {
  if (change === undefined) return 'unchanged';
  const intervention = findIntervention(failure, change);
  if (intervention !== null) return intervention;

  const { kind, action, kept } = change;
  const isGoingBack = rollbackTo !== null || state === 'rollingBack' || state === 'failed';
  if (kept !== null) return isGoingBack ? 'NOT taken back' : 'left alone';

  if (state === 'succeeded')
    return rollbackTo !== null && action === 'update' ? 'rolled back' : DONE[action];
  if (state === 'progressing') return `to be ${DONE[action]}`;
  if (state === 'superseded') return 'left to the later deployment';

  if (rollbackTo !== null) return 'not rolled back';

  // A failed deployment never stores its schedules, and takes back its additions and removals.
  if (kind === 'schedule' || action !== 'update') return `not ${DONE[action]}`;
  return state === 'rollingBack' ? 'rolling back' : 'rolled back';
}

/** Names each version that has healthy instances, which need not be the desired version. */
function describeRunning({ instances, versions, counts, state }: ServiceView): string {
  if (state === 'removing') return counts.total > 0 ? 'its instances are still stopping' : '';

  const healthy = instances.filter((instance) => instance.state === 'healthy');
  const texts = versions.flatMap((version) => {
    const count = healthy.filter((instance) => instance.version === version.number).length;
    if (count === 0) return [];

    const command = version.runs.replace(/\s+/g, ' ');
    const runs = command.length > MAX_RUN_CHARS ? `${command.slice(0, MAX_RUN_CHARS)}…` : command;
    const release = formatRelease({ ...version, runs });
    return `version ${version.number}, ${count} of ${counts.desired} healthy: ${release}`;
  });
  return texts.join('; ') || `0 of ${counts.desired} healthy`;
}

function listProblems(service: ServiceView): string[] {
  const { id, state, blocked } = service;
  const problems = listRemarks(service);
  if (state === 'degraded')
    problems.push(shell`warning: this service is not healthy, and quorate services ${id} says why`);
  if (blocked !== null) problems.push(blocked);
  return [...problems, ...(service.problems ?? []).map(describeProblem)];
}
