/**
 * A preflight checks a new version of a service before any old instance is stopped. For a
 * container, it creates the container without starting it, and looks inside.
 */
import { posix } from 'node:path';
import type { PreflightOptions } from '../../../model/service.ts';
import { isInVolume } from '../../../model/workflow-parameters.ts';
import { codedFailure, createOutcome, type ExecutionOutcome } from '../executor.ts';
import type { AttemptContext } from './context.ts';
import { findStartProblem, readEntry } from './images/executables.ts';
import type { ImageRequest } from './images/origin.ts';
import { findUser } from './results-archive.ts';

/** Modes such as `host` and `container:NAME` do not name a network that could be missing. */
const NETWORK_MODE = /^(host|none|bridge|default|private|pasta|slirp4netns)$|:/;
/** The PATH that the engines use if the image does not set one. */
const DEFAULT_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

/**
 * Checks a created container for problems that the engine would notice only when starting it, such
 * as a missing network or program. Throws the engine's errors.
 */
export async function checkCreated(
  { docker, images }: Pick<AttemptContext, 'docker' | 'images'>,
  id: string,
  request: ImageRequest,
  { programs, targets }: PreflightOptions,
): Promise<ExecutionOutcome> {
  const { image, network, mounts = [] } = request.run;
  const { Config, Image } = await docker.containers.inspect(id);

  const namesNetwork = network && !NETWORK_MODE.test(network);
  if (namesNetwork && (await docker.networks.inspect(network)) === null)
    return codedFailure(
      'networkMissing',
      `the container engine of this node has no network ${network}`,
    );

  // The image says nothing about the paths that the real instance will cover with mounts.
  const mounted = [...targets, ...mounts.map(({ target }) => target)];
  const isMounted = (file: string): boolean =>
    mounted.some((target) => !posix.relative(target, file).startsWith('..'));

  if (Config.User) {
    const isPasswdLink = typeof (await readEntry(docker, id, '/etc/passwd')) === 'string';
    // This throws if the image does not have the user.
    if (!isPasswdLink && !isMounted('/etc/passwd')) await findUser(docker, id);
  }

  const pathVariable = Config.Env.findLast((variable) => variable.startsWith('PATH='));
  const path = pathVariable?.slice('PATH='.length) ?? DEFAULT_PATH;
  const container = { docker, id, cwd: Config.WorkingDir ?? '', path, isMounted };
  const argv = [Config.Entrypoint ?? [], Config.Cmd ?? []].flat().filter(Boolean);
  for (const program of [...argv.slice(0, 1), ...programs]) {
    if (isInVolume(program)) continue;
    const problem = await findStartProblem(container, program);
    if (problem !== null) return codedFailure('containerNotStarted', `image ${image} ${problem}`);
  }

  // The preflight's output tells the leader exactly which image was checked.
  const output = (await images.pin(request, await docker.images.inspect(Image))) ?? '';
  return createOutcome('succeeded', { output });
}
