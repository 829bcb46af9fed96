/** Lets a command wait for a rollout, which replaces the instances of a service by new ones. */

import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import { RolloutError } from '../../client/services/rollout.ts';
import type { ServiceSummary, ServiceView } from '../../protocol/schemas/services.ts';
import { describeProblem, formatHealthy } from '../../protocol/text/instances.ts';
import { describeProbationWait, formatProbation } from '../../protocol/text/probation.ts';
import { printStderr } from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { parseDurationFlag } from '../lib/flags/parse.ts';

export interface RolloutFlags {
  readonly detach?: boolean;
  readonly timeout: string;
}

export const addRolloutOptions = (command: Command): Command =>
  command
    .option('-d, --detach', 'do not wait for the rollout')
    .option(
      '--timeout <duration>',
      'how long to wait for the rollout. The rollout itself continues after this time',
      '15m',
    );

/**
 * Returns how long to wait for the rollout in ms, or null for --detach. Call this before making the
 * change, so that an invalid flag changes nothing.
 */
export const parseRolloutFlags = ({ detach, timeout }: RolloutFlags): number | null =>
  detach === true ? null : parseDurationFlag(timeout, '--timeout');

/** Returns a function that prints the progress of a service to stderr, if the progress is news. */
export function createProgressPrinter(): (service: ServiceSummary) => void {
  const lastLines = new Map<string, string>();
  return (service) => {
    const line = sanitize(`${service.id}: ${describeProgress(service)}`);
    if (line !== lastLines.get(service.id)) printStderr(line);
    lastLines.set(service.id, line);
  };
}

function describeProgress(service: ServiceSummary): string {
  const { state, counts, rollout, blocked, version, probation, problems = [] } = service;
  if (state === 'removing') return 'it is being removed';

  const mayHaveOld = version > 1 || counts.healthy > counts.updated;
  const others = mayHaveOld ? 'old, starting or stopping' : 'starting or stopping';
  const parts = [
    `${formatHealthy(counts.updated, counts.desired)} instances of version ${version} are healthy`,
    counts.total > counts.updated && `${counts.total - counts.updated} ${others}`,
    counts.unregistered && blocked === null && 'waiting for a new worker to register',
    describeProbationWait(probation),
    rollout.state === 'rollingBack' && 'rolling back',
    blocked,
    ...problems.map(describeProblem),
  ];
  return parts.filter(Boolean).join('; ');
}

/** Prints each change of the rollout to stderr, and after a failure the instance's last output. */
export async function followRollout(
  client: Client,
  id: string,
  version: number | undefined,
  timeout: number,
): Promise<ServiceView> {
  try {
    const onProgress = createProgressPrinter();
    const service = await client.services.waitFor(id, { version, timeout, onProgress });
    for (const remark of [...listProbationRemarks(service), ...listRemarks(service)])
      printStderr(sanitize(`${id}: ${remark}`));
    return service;
  } catch (error) {
    if (error instanceof RolloutError) {
      const { failure } = error.service.rollout;
      if (failure?.instanceId === error.instanceId) printOutput(failure);
    }
    throw error;
  }
}

export const listProbationRemarks = ({ probation }: ServiceView): string[] =>
  probation
    ? formatProbation(probation).map((line) => `version ${probation.version}: ${line}`)
    : [];

/** What a user should know about a service even after a successful rollout. */
export function listRemarks({ warnings = [], instances }: ServiceView): string[] {
  const draining = instances.filter((instance) => instance.draining);
  return [
    ...warnings.map(({ code, text }) => `warning [${code}]: ${text}`),
    ...draining.map(
      ({ id, version, nodeId }) =>
        `instance ${id} of version ${version} is still draining on node ${nodeId}`,
    ),
  ];
}

/** Prints the last output of the instance or migration that has failed, if there was any. */
export function printOutput(failure: { instanceId: string | null; output: string }): void {
  if (failure.output === '') return;

  printStderr(`the last output of ${failure.instanceId}:`);
  for (const line of failure.output.trimEnd().split('\n')) printStderr(`  ${sanitize(line)}`);
}
