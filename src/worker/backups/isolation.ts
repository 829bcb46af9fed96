/*
 * A restore starts a temporary instance of a service to load or check a dump. This file keeps that
 * instance away from the data that the restore replaces. A container gets read-only mounts, and a
 * program runs in a sandbox (sandbox.ts).
 *
 * A *test* rehearses a restore while the live service is still running. Its instance is therefore
 * *sealed* as well, which means that it cannot reach the live service through a socket file either.
 */
import { existsSync, realpathSync } from 'node:fs';
import { opendir, realpath, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { isWithin } from '../../cluster/queries/services/services.ts';
import type { ContainerRun } from '../../model/task.ts';
import { toVolumeReference } from '../../model/volume.ts';
import type { Loader } from '../../protocol/backups/volume-steps.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { AdvisedError, announce, type RestoreContext } from './context.ts';
import { type OpenSandbox, openSandbox } from './sandbox.ts';

/** A test looks at this many entries of a read-only mount to make sure that none is a socket. */
const MAX_MOUNT_ENTRIES = 100_000;
/** With these capabilities, a container can reach the node's files or network by itself. */
const ESCAPING_CAPABILITIES = ['ALL', 'SYS_ADMIN', 'SYS_MODULE', 'SYS_RAWIO', 'DAC_READ_SEARCH'];

const cannotTest = (reason: string): Error =>
  new Error(
    `the test was refused, because it could not be kept away from the live data: ${reason}`,
  );

/**
 * Throws if a service names the directory of a restored volume by the path that the old data has.
 */
export function refuseOldPaths({ staging, restored }: RestoreContext, loader: Loader): void {
  const { run, config, instance, application, secretValues } = loader.assignment;
  // Of a container's definition, only the sources of its mounts refer to paths on the node.
  const definition = JSON.stringify(
    run.type === 'container'
      ? (run.mounts ?? []).map(({ source }) => source)
      : [run, config?.files, instance?.healthCheck, secretValues, loader.ready, loader.dumps],
  );

  for (const parent of [staging.volumesPath, realpathSync(staging.volumesPath)]) {
    for (const { name } of restored) {
      const path = join(parent, name, 'data');
      if (definition.includes(path))
        throw new Error(
          `service ${instance?.service} or its backup names the path ${path}, which has the old data until the restore is complete. Write \${${toVolumeReference(application, name)}} instead of that path, apply the file, and restore again`,
        );
    }
  }
}

/**
 * If a volume was lost, its old directory does not exist, so no sandbox can cover that directory. A
 * script could create the path again and load the dump there. If the check is skipped, the switch
 * would then set the loaded data aside. So this rejects if `load` has created such a path.
 */
export async function refuseRecreatedPaths(
  volumesPath: string,
  names: readonly string[],
  load: () => Promise<void>,
): Promise<void> {
  const paths = names.map((name) => join(volumesPath, name, 'data'));
  const missing = paths.filter((path) => !existsSync(path));

  await load();

  const created = missing.find((path) => existsSync(path));
  if (created !== undefined)
    throw new Error(
      `the temporary instance or one of its commands has created ${created}, which is not the volume's directory until the restore is complete. Make your scripts take the path from QUORATE_VOLUME_NAME, and restore again`,
    );
}

/** A failed restore must leave the old data as it was, and that includes the data in mounts. */
export async function isolateRun(
  context: RestoreContext,
  run: Assignment['run'],
  isOffline: boolean,
): Promise<Assignment['run']> {
  if (run.type !== 'container') return run;
  const safe = context.isTest ? await sealContainer(context, run) : run;
  const mounts = (safe.mounts ?? []).map((mount) => ({ ...mount, readOnly: true }));
  return { ...safe, mounts, network: isOffline || run.network === 'none' ? 'none' : 'bridge' };
}

/**
 * Even a read-only mount lets a container connect to a socket file. So a test gets an empty
 * directory in the place of each directory to which the live service writes. Other mounts must have
 * no sockets.
 */
async function sealContainer(
  { staging }: RestoreContext,
  run: ContainerRun,
): Promise<ContainerRun> {
  const capability = run.capAdd?.find((name) => ESCAPING_CAPABILITIES.includes(name));
  if (capability !== undefined) throw cannotTest(`the container has the capability ${capability}`);
  if (run.privileged) throw cannotTest('the container is privileged');
  if (run.devicePaths?.length) throw cannotTest('the container has devices of the node');

  const mounts = [];
  const tmpfs = [...(run.tmpfs ?? [])];
  const livePaths = [await realpath(staging.volumesPath)];
  for (const mount of run.mounts ?? []) {
    const stats = await stat(mount.source).catch(() => null);
    const isFile = stats !== null && !stats.isDirectory();
    if (mount.readOnly || isFile) {
      mounts.push(mount);
    } else {
      tmpfs.push(`${mount.target}:ro`);
      if (stats !== null) livePaths.push(await realpath(mount.source));
    }
  }

  for (const { source } of mounts) {
    const problem = await findMountProblem(source, livePaths).catch(
      ({ code }: NodeJS.ErrnoException) => `cannot be searched for sockets (${code})`,
    );
    if (problem !== null) throw cannotTest(`the mount ${source} ${problem}`);
  }
  return { ...run, mounts, tmpfs };
}

async function findMountProblem(
  source: string,
  livePaths: readonly string[],
): Promise<string | null> {
  const path = await realpath(source);
  const stats = await stat(path);
  if (stats.isFile()) return null;
  if (!stats.isDirectory()) return 'is a socket, a named pipe or a device';
  if (livePaths.some((live) => isWithin(path, live) || isWithin(live, path)))
    return 'overlaps the volumes or a writable mount';

  let entries = 0;
  const directories = [path];
  for (const directory of directories) {
    for await (const entry of await opendir(directory)) {
      entries++;
      if (entries > MAX_MOUNT_ENTRIES) return 'has too many files to be searched for sockets';
      if (entry.isSocket() || entry.isFIFO()) return 'contains a socket or a named pipe';
      if (entry.isDirectory()) directories.push(join(directory, entry.name));
    }
  }
  return null;
}

const listOldPaths = ({ staging, restored }: RestoreContext): string[] =>
  restored.map(({ name }) => join(staging.volumesPath, name, 'data')).filter(existsSync);

const cannotHide = ({ message }: Error): Error =>
  new AdvisedError(
    `this node cannot hide the old directory from a program (${message}), so a script that has the path of that directory would overwrite the old data`,
    'Choose another node with --node. If your scripts take the path from QUORATE_VOLUME_NAME, and your application starts no work when QUORATE_TEMPORARY_INSTANCE is 1, run quorate volumes restore with --allow-unisolated',
  );

const cannotDisconnect = ({ message }: Error): Error =>
  new AdvisedError(
    `this node cannot take the network away from a program (${message}), so the check of the restored data could send mail or start other real work`,
    'Choose another node with --node. If your application starts no work when QUORATE_TEMPORARY_INSTANCE is 1, run quorate volumes restore with --allow-unisolated',
  );

/** Throws if a program must not run without the sandbox that has failed with `error`. */
function requirePermission(context: RestoreContext, isOffline: boolean, error: Error): void {
  if (!context.mustHideOldData) return;
  if (listOldPaths(context).length > 0) throw cannotHide(error);
  if (isOffline) throw cannotDisconnect(error);
}

/** Refuses what `isolateProgram` would refuse, but before any service has been stopped. */
export async function refuseUnisolated(
  context: RestoreContext,
  loaders: readonly Loader[],
): Promise<void> {
  const dumps = loaders.flatMap(({ assignment, dumps }) =>
    assignment.run.type === 'exec' ? dumps : [],
  );
  const isOffline = dumps.some(({ check }) => check !== undefined);
  const startsProgram = isOffline || dumps.some(({ command }) => !('file' in command));
  if (!startsProgram || !context.mustHideOldData) return;

  try {
    (await openSandbox({ hiddenPaths: listOldPaths(context), isOffline, seal: null })).close();
  } catch (error) {
    requirePermission(context, isOffline, error as Error);
  }
}

/**
 * Opens the sandbox for a program. If the node cannot make a sandbox, a test is refused, and so is
 * a restore in which the program could overwrite old data, or would be checked with a network. Any
 * other restore continues with null, because somebody needs the data.
 */
export async function isolateProgram(
  context: RestoreContext,
  isOffline: boolean,
): Promise<OpenSandbox | null> {
  const { staging, paths, isTest, assignment } = context;
  const hiddenPaths = [...paths.keys()].map((name) => join(staging.volumesPath, name, 'data'));
  const seal = isTest
    ? {
        mountPoint: staging.create(assignment.epoch, '~sandbox'),
        writablePaths: [...paths.values()],
      }
    : null;

  try {
    return await openSandbox({ hiddenPaths, isOffline, seal });
  } catch (error) {
    const reason = `this node cannot isolate a program (${(error as Error).message})`;
    if (isTest) throw cannotTest(`${reason}. Choose another node with --node`);
    requirePermission(context, isOffline, error as Error);
    announce(
      context,
      `warning: ${reason}, so the temporary instance can reach the old directory and the network`,
    );
    return null;
  }
}
