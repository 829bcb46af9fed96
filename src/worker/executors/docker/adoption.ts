/**
 * A restarted worker adopts the containers that its previous process has left running. Each
 * container therefore describes its own attempt, in labels that this file writes and reads.
 *
 * The labels omit variables, secrets and the contents of files, because monitoring tools export
 * labels. Those values are read back from the container itself.
 */

import { ENGINE_OPTION_NAMES } from '../../../model/options/engine.ts';
import { isSecretId } from '../../../model/secret.ts';
import type { ContainerRun } from '../../../model/task.ts';
import { mapRunTexts, SERVICE_REFERENCE } from '../../../model/workflow-parameters.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import type { AttemptResources } from '../../resources/attempt-resources.ts';
import { listSecretVariables } from '../../resources/attempt-resources.ts';
import { recoverSecrets } from '../../resources/resolve-run.ts';
import type { AdoptedAttempt } from '../executor.ts';
import type { ContainerSummary } from './api-types.ts';
import type { DockerClient } from './client.ts';
import type { PulledImages } from './images/cleanup.ts';
import { findDetourLink, whileCopying } from './mounts/detour.ts';
import { applyPolicy, type ContainerPolicy, PolicyError } from './policy.ts';
import { fetchValueFile } from './results-archive.ts';

export const WORKER_LABEL = 'quorate.worker';
export const CLUSTER_LABEL = 'quorate.cluster';
export const EPOCH_LABEL = 'quorate.epoch';
const ASSIGNMENT_LABEL = 'quorate.assignment';
const RESOURCES_LABEL = 'quorate.resources';

/** As much of an attempt as the labels of its container hold. */
interface LabelledAttempt {
  readonly assignment: Assignment & { readonly run: ContainerRun };
  readonly resources: AttemptResources;
}

export function createLabels(
  worker: { readonly key: string; readonly nodeId: string },
  clusterId: string,
  { secretValues: _values, registryLogin: _login, ...assignment }: Assignment,
  { env: _env, ...run }: ContainerRun,
  { devices, instance }: AttemptResources,
): Record<string, string> {
  const config = assignment.config && {
    ...assignment.config,
    files: assignment.config.files?.map(({ content: _content, ...file }) => file),
  };
  // An adopted instance may be restarted from its label, so it needs its whole `run`.
  const labelledRun = instance === undefined ? pickPolicyFields(run) : run;

  return {
    [WORKER_LABEL]: worker.key,
    [CLUSTER_LABEL]: clusterId,
    'quorate.node': worker.nodeId,
    'quorate.task': assignment.taskId,
    [EPOCH_LABEL]: String(assignment.epoch),
    [ASSIGNMENT_LABEL]: JSON.stringify({ ...assignment, config, run: labelledRun }),
    [RESOURCES_LABEL]: JSON.stringify({ devices, instance }),
  };
}

/** The fields that the adopting worker checks against its policy. */
function pickPolicyFields(run: ContainerRun): object {
  const { type, image, mounts, user, network, ulimits } = run;
  const engineOptions = Object.fromEntries(ENGINE_OPTION_NAMES.map((name) => [name, run[name]]));
  return { type, image, mounts, user, network, ulimits, ...engineOptions };
}

/** Throws if a label is missing or is not JSON. */
export function parseLabels(labels: ContainerSummary['Labels']): LabelledAttempt {
  return {
    assignment: JSON.parse(labels[ASSIGNMENT_LABEL] ?? ''),
    resources: JSON.parse(labels[RESOURCES_LABEL] ?? ''),
  };
}

/**
 * Completes an attempt with what its labels omit. Rejects with PolicyError if this worker process
 * no longer allows the container, and with the engine's errors.
 */
export async function recoverAttempt(
  docker: DockerClient,
  images: PulledImages,
  id: string,
  { assignment, resources }: LabelledAttempt,
  policy: ContainerPolicy,
): Promise<Pick<AdoptedAttempt, 'assignment' | 'resources'>> {
  const container = await docker.containers.inspect(id);
  const { Config, Image } = container;
  const { instance, run, config } = assignment;

  const hasFiles = Boolean(config?.files?.length);
  const { user } = await applyPolicy(run, policy, hasFiles);
  if (user != null && user !== Config.User)
    throw new PolicyError('userNotAllowed', `it must now run as user ${user}`);

  // A restart in place must run the same image, wherever its tag points by then.
  const imageDigest =
    instance?.imageDigest ?? (await images.pin({ run }, await docker.images.inspect(Image)));
  const env = Object.fromEntries(Config.Env.map(splitAtFirstEquals));
  const { secrets, files } = await whileCopying(findDetourLink(container), () =>
    readSecretsAndFiles(docker, id, assignment, env),
  );

  // The references in the container's variables have already been filled in. Escape whatever looks
  // like a reference with another `$`, so that a restart does not fill them in a second time. In
  // the replacement, `$$` is a dollar sign and `$&` is the match.
  const escaped = mapRunTexts({ env }, (text) => text.replace(SERVICE_REFERENCE, '$$$&'));
  return {
    assignment: {
      ...assignment,
      run: { ...run, env: config === undefined ? env : escaped.env },
      ...(instance && { instance: { ...instance, imageDigest } }),
    },
    resources: { ...resources, secrets, files },
  };
}

const splitAtFirstEquals = (variable: string): string[] => variable.split(/=(.*)/s, 2);

/**
 * Reads the secrets and files that the container was started with. Those values must be masked in
 * its output, even if the secrets have changed since.
 */
async function readSecretsAndFiles(
  docker: DockerClient,
  id: string,
  { config, secrets: namesAndIds = [] }: Assignment,
  env: Record<string, string>,
) {
  const secrets = Object.fromEntries(
    listSecretVariables(namesAndIds, config).map(([variable, secret]) => [
      secret,
      env[variable] as string,
    ]),
  );

  const files = new Map<string, string>();
  for (const { target, secret } of config?.files ?? []) {
    const file = await fetchValueFile(docker, id, target);
    const isUnreadable = typeof file === 'string';
    const content = isUnreadable ? '' : Buffer.from(file).toString();
    files.set(target, content);
    if (secret !== undefined) secrets[secret] ??= content.trimEnd();
  }

  // An id stands for a secret that was filled into a longer text. One of the container's variables
  // records the positions of such secrets.
  const secretsInTexts = namesAndIds.some(isSecretId) ? recoverSecrets(env, files) : {};
  return { secrets: { ...secretsInTexts, ...secrets }, files };
}
