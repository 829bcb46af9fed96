import { findGatedOption } from '../../../src/cluster/commands/cluster-version.ts';
import type { ApiHandlers } from '../../../src/manager/api/api.ts';
import type { CommandBatch } from '../../../src/model/command.ts';
import { optionsOf } from '../../../src/model/tasks/spec.ts';
import { getNewestVersion, VERSIONS, type Versions } from '../../../src/model/versions.ts';
import { QuorateError } from '../../../src/protocol/errors.ts';
import { fail } from '../../support/simulated/failure.ts';

/**
 * The current build. The simulation pretends that `logRetention` was added later, so this build
 * does not support it.
 */
export const THIS_BUILD: Versions = VERSIONS;
/** The next build, with a newer cluster version that adds `logRetention`. */
export const NEXT_BUILD: Versions = {
  releases: [...VERSIONS.releases, 'the next release'],
  options: { logRetention: getNewestVersion(VERSIONS) + 1 },
  nodeSpecs: {},
  results: {},
};

/** The API of the older build, which refuses unknown fields. */
export const withoutNewFields = (handlers: ApiHandlers): ApiHandlers => ({
  ...handlers,
  submitTask: async (input, context) => {
    rejectNewFields(input.body);
    return handlers.submitTask(input, context);
  },
  submitTasks: async (input, context) => {
    input.body.forEach(rejectNewFields);
    return handlers.submitTasks(input, context);
  },
});

function rejectNewFields(task: { readonly logRetention?: unknown }): void {
  if (task.logRetention !== undefined)
    throw new QuorateError('invalidRequest', 'task.logRetention: unknown field');
}

/**
 * Checks that every build allowed in the cluster can read this block. `number` is the cluster
 * version before the block.
 */
export function checkReadable({ commands }: CommandBatch, number: number, index: number): void {
  for (const command of commands) {
    const early =
      command.type === 'submit'
        ? findGatedOption({ ...optionsOf(command.task), run: command.task.run }, number, NEXT_BUILD)
        : null;
    if (early !== null)
      fail(
        'cluster version',
        `entry ${index} contains ${early.option}, which needs version ${early.version}, but the cluster version is ${number}`,
      );
  }
}
