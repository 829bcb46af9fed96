import { posix } from 'node:path';
import type { ContainerRun } from '../../../model/model.js';
import { isInVolume } from '../../../model/parameters.js';
import type { PreflightOptions } from '../../../model/service.js';
import { codedFailure, createOutcome, type ExecutionOutcome } from '../executor.js';
import type { DockerClient } from './client.js';
import { findStartProblem, readEntry } from './executables.js';
import { findDigest } from './image.js';
import { findUser } from './results-archive.js';

/** The PATH that the engines use if the image does not set one. */
const DEFAULT_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

/**
 * Checks a created container for problems that the engine would notice only when starting it, such
 * as a missing network or program. Throws the engine's errors.
 */
export async function checkCreated(
  docker: DockerClient,
  id: string,
  { image, network, mounts = [] }: ContainerRun,
  { programs, targets }: PreflightOptions,
): Promise<ExecutionOutcome> {
  const { Config, Image } = await docker.inspect(id);

  // Modes such as `host` and `container:NAME` do not name a network that could be missing.
  if (network && !/^(host|none|bridge|default|private|pasta|slirp4netns)$|:/.test(network))
    if (!(await docker.hasNetwork(network)))
      return codedFailure(
        'networkMissing',
        `the container engine of this node has no network ${network}`,
      );

  const mounted = [...targets, ...mounts.map(({ target }) => target)];
  const isMounted = (file: string): boolean =>
    mounted.some((target) => !posix.relative(target, file).startsWith('..'));
  if (Config.User && typeof (await readEntry(docker, id, '/etc/passwd')) !== 'string')
    if (!isMounted('/etc/passwd')) await findUser(docker, id);

  const path = Config.Env.findLast((each) => each.startsWith('PATH='))?.slice(5) ?? DEFAULT_PATH;
  const container = { docker, id, cwd: Config.WorkingDir ?? '', path, isMounted };
  const own = [Config.Entrypoint ?? [], Config.Cmd ?? []].flat().filter(Boolean).slice(0, 1);
  for (const program of [...own, ...programs].filter((each) => !isInVolume(each))) {
    const problem = await findStartProblem(container, program);
    if (problem !== null) return codedFailure('containerNotStarted', `image ${image} ${problem}`);
  }

  const output = findDigest(image, await docker.inspectImage(Image)) ?? '';
  return createOutcome('succeeded', { output });
}
