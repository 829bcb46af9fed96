/** Lets a command wait for a rollout, which replaces the instances of a service by new ones. */
import type { Command } from 'commander';
import type { Client } from '../../client/client.js';
import { RolloutError } from '../../client/rollout.js';
import type { ServiceView } from '../../protocol/schemas/services.js';
import { printStderr } from '../../terminal/output.js';
import { sanitize } from '../../terminal/text.js';
import { parseDurationFlag } from '../lib/parse.js';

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

/** Prints each change of the rollout to stderr, and after a failure the instance's last output. */
export async function followRollout(
  client: Client,
  id: string,
  version: number | undefined,
  timeout: number,
): Promise<ServiceView> {
  let last = '';
  const onProgress = ({ counts, rollout, blocked, version: wanted }: ServiceView): void => {
    const others = wanted === 1 ? 'starting or stopping' : 'more are old, starting or stopping';
    const parts = [
      `${counts.updated} of ${counts.desired} instances of version ${wanted} are healthy`,
      counts.total > counts.updated && `${counts.total - counts.updated} ${others}`,
      rollout.state === 'rollingBack' && 'rolling back',
      blocked,
    ];
    const line = sanitize(`${id}: ${parts.filter(Boolean).join('; ')}`);
    if (line !== last) printStderr(line);
    last = line;
  };

  try {
    const service = await client.services.waitFor(id, { version, timeout, onProgress });
    for (const { code, text } of service.warnings ?? [])
      printStderr(sanitize(`${id}: warning [${code}]: ${text}`));
    for (const instance of service.instances.filter(({ draining }) => draining))
      printStderr(
        sanitize(
          `${id}: instance ${instance.id} of version ${instance.version} is still draining on node ${instance.nodeId}`,
        ),
      );
    return service;
  } catch (error) {
    if (error instanceof RolloutError) printLastOutput(error);
    throw error;
  }
}

function printLastOutput({ service, instanceId }: RolloutError): void {
  const { failure } = service.rollout;
  if (!failure?.output || failure.instanceId !== instanceId) return;

  printStderr(`the last output of ${failure.instanceId}:`);
  for (const line of failure.output.trimEnd().split('\n')) printStderr(`  ${sanitize(line)}`);
}
