import { posix } from 'node:path';
import type { ContainerRun } from '../../../model/model.js';
import type { PreflightOptions } from '../../../model/service.js';
import { codedFailure, createOutcome, type ExecutionOutcome } from '../executor.js';
import type { DockerClient } from './client.js';
import { findDigest } from './image.js';
import { findUser } from './results-archive.js';

/** What the engines use for an image that sets none. */
const DEFAULT_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

/** Checks what an engine notices only when it starts a created container. Throws its errors. */
export async function checkCreated(
  docker: DockerClient,
  id: string,
  { image, network, mounts = [] }: ContainerRun,
  { programs, targets }: PreflightOptions,
): Promise<ExecutionOutcome> {
  const { Config, Image } = await docker.inspect(id);
  // Other modes, such as `container:NAME`, are no networks.
  if (network && !/^(host|none|bridge|default|private|pasta|slirp4netns)$|:/.test(network))
    if (!(await docker.hasNetwork(network)))
      return codedFailure(
        'networkMissing',
        `the container engine of this node has no network ${network}`,
      );
  const mounted = [...targets, ...mounts.map(({ target }) => target)];
  const isMounted = (file: string): boolean =>
    mounted.some((target) => !posix.relative(target, file).startsWith('..'));
  if (Config.User && (await classify(docker, id, '/etc/passwd')) !== 'symlink')
    if (!isMounted('/etc/passwd')) await findUser(docker, id);
  const path = Config.Env.findLast((each) => each.startsWith('PATH='))?.slice(5) ?? DEFAULT_PATH;
  const exists = async (program: string): Promise<boolean> => {
    for (const directory of program.includes('/') ? [''] : path.split(':')) {
      const file = posix.resolve('/', Config.WorkingDir ?? '', directory, program);
      if (isMounted(file) || (await classify(docker, id, file)) !== null) return true;
    }
    return false;
  };
  const own = [Config.Entrypoint ?? [], Config.Cmd ?? []].flat().filter(Boolean).slice(0, 1);
  for (const program of [...own, ...programs])
    if (!(await exists(program)))
      return codedFailure('containerNotStarted', `image ${image} has no executable ${program}`);
  const output = findDigest(image, await docker.inspectImage(Image)) ?? '';
  return createOutcome('succeeded', { output });
}

/** What a path of the container is, or null if it is neither. Links are not followed. */
async function classify(docker: DockerClient, id: string, path: string) {
  const { default: tar } = await import('tar-stream');
  return docker.readArchive(
    id,
    path,
    (archive) =>
      new Promise<'symlink' | 'executable' | null>((resolve, reject) => {
        const entries = tar.extract().on('entry', ({ type, mode = 0 }, content) => {
          content.on('error', () => {});
          if (type === 'symlink') resolve(type);
          else resolve(type !== 'directory' && (mode & 0o111) !== 0 ? 'executable' : null);
        });
        entries.on('error', reject).on('finish', () => resolve(null));
        archive.on('error', reject).pipe(entries);
      }),
  );
}
