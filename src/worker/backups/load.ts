/*
 * Brings the dumps of one service into the new directories of a restore, and has the result
 * checked. A dump is either fed to a command such as `psql` in a temporary instance of the service,
 * or saved as a file such as `dump.rdb`. A `Loader` describes that instance and its dumps.
 */
import { chown, mkdir, opendir, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { must } from '../../model/util/invariant.ts';
import { toVolumeReference } from '../../model/volume.ts';
import type { Loader } from '../../protocol/backups/volume-steps.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { RestoredFile } from '../resources/attempt-resources.ts';
import { loadDump } from './commands.ts';
import { announce, type RestoreContext } from './context.ts';
import { type CheckedDump, checkRestored } from './restore-check.ts';
import { prepareTemporaryRun, withTemporaryInstance } from './temporary-instance.ts';

/** A dump in the store that has been read to its end once. */
export interface StoredDump {
  /** The uncompressed size. */
  readonly bytes: number;
  read(): AsyncIterable<Uint8Array>;
}

type Dump = Loader['dumps'][number] & StoredDump;

/** `stored` has the dumps by the names of their volumes. */
export async function loadAndCheck(
  context: RestoreContext,
  loader: Loader,
  stored: ReadonlyMap<string, StoredDump>,
): Promise<void> {
  const dumps = loader.dumps.map((dump) => ({
    ...dump,
    ...must(stored.get(dump.name), 'a dump belongs to a restored volume'),
  }));
  const checked = selectChecked(context, dumps);
  const hasOnlyFiles = dumps.every(({ command }) => 'file' in command);

  if (!hasOnlyFiles) {
    await saveFiles(context, loader, dumps);
    await runCommands(context, loader, dumps);
    await refuseEmpty(context, loader);
    if (checked.length > 0) await checkRestored(context, loader, checked);
    return;
  }

  // With SQLite, the instance is the application itself. It is checked on a copy, so that the
  // volume will have exactly the backup's data, whatever the application does when it starts.
  if (checked.length > 0)
    await withSpareDirectories(context, loader, async (spare) => {
      await saveFiles(spare, loader, dumps);
      await checkRestored(spare, loader, checked);
    });
  // A test keeps no data, so it does not save the files for the volume itself.
  if (!context.isTest) await saveFiles(context, loader, dumps);
}

function selectChecked(context: RestoreContext, dumps: readonly Dump[]): CheckedDump[] {
  return dumps.flatMap(({ name, bytes, check }) => {
    if (check !== undefined) return { name, bytes, ...check };
    announce(context, `warning: the restored data of ${name} is not checked`);
    return [];
  });
}

const getPath = ({ paths }: RestoreContext, name: string): string =>
  must(paths.get(name), 'a restored volume has a directory');

/**
 * The restored volumes to which the service writes, except for those that an archive has filled.
 */
function listLoadedVolumes({ restored }: RestoreContext, { assignment }: Loader): string[] {
  return restored
    .filter(({ source }) => source?.content !== 'tar.gz')
    .map(({ name }) => name)
    .filter((name) => assignment.volumes?.some((use) => use.name === name && !use.readOnly));
}

/** Runs `work` on throwaway directories. Their names end with `~`, which no volume's name can. */
async function withSpareDirectories(
  context: RestoreContext,
  loader: Loader,
  work: (spare: RestoreContext) => Promise<void>,
): Promise<void> {
  const { staging, assignment } = context;
  const names = listLoadedVolumes(context, loader);
  const paths = new Map(context.paths);
  for (const name of names) paths.set(name, staging.create(assignment.epoch, `${name}~`));

  await work({ ...context, paths });
  for (const name of names) staging.discard(assignment.epoch, `${name}~`);
}

async function saveFiles(
  context: RestoreContext,
  { assignment }: Loader,
  dumps: readonly Dump[],
): Promise<void> {
  const files = dumps.flatMap(({ name, command, bytes, read }) => {
    if (!('file' in command)) return [];
    announce(context, `saving the dump of ${name} as ${command.file}`);
    return { directory: getPath(context, name), path: command.file, bytes, read };
  });
  await putFiles(context, assignment, files);
}

/**
 * Puts the dumps of volumes with `restore: { file }` in place. No instance runs on those volumes
 * yet. `assignment` is that of the service's temporary instance.
 */
async function putFiles(
  context: RestoreContext,
  assignment: Assignment,
  files: readonly RestoredFile[],
): Promise<void> {
  if (files.length === 0) return;
  if (assignment.run.type === 'container') return putByEngine(context, assignment, files);

  const user = context.volumes.execUser;
  for (const { directory, path, read } of files) {
    await mkdir(join(directory, dirname(path)), { recursive: true });
    await writeFile(join(directory, path), read(), { flag: 'wx' });
    if (user === null) continue;

    // The program's user gets the file, and each directory above the file within the volume.
    for (let entry = path; entry !== '.'; entry = dirname(entry))
      await chown(join(directory, entry), user.uid, user.gid);
  }
}

/** If the container executor is given `restoredFiles`, it writes those files instead of running. */
async function putByEngine(
  context: RestoreContext,
  serviceAssignment: Assignment,
  restoredFiles: readonly RestoredFile[],
): Promise<void> {
  const { signal } = context;
  const { assignment, executor, hooks, resources, mask } = await prepareTemporaryRun(
    context,
    serviceAssignment,
    { isOffline: true },
  );
  signal.throwIfAborted();
  const run = executor.start(assignment, hooks, { ...resources, restoredFiles });

  const stop = (): void => run.stop('cancelled', 0);
  signal.addEventListener('abort', stop);
  const { state, result } = await run.done;
  signal.removeEventListener('abort', stop);

  if (state !== 'succeeded')
    throw new Error(
      `the dump could not be saved in the new volume: ${mask.text(result.error ?? state)}`,
    );
}

async function runCommands(
  context: RestoreContext,
  loader: Loader,
  dumps: readonly Dump[],
): Promise<void> {
  announce(
    context,
    `starting a temporary instance of service ${loader.assignment.instance?.service}`,
  );
  await withTemporaryInstance(context, { ...loader, isOffline: false }, async (instance) => {
    for (const { name, command, read } of dumps) {
      if ('file' in command) continue;
      announce(context, `loading the dump of ${name}`);
      await loadDump(context, instance, command, read());
    }
  });
}

/**
 * Throws if loading the dumps has left all new directories empty. That happens if the service keeps
 * its data outside its volumes. The check would not notice, because a new dump would be complete.
 */
async function refuseEmpty(context: RestoreContext, loader: Loader): Promise<void> {
  for (const name of listLoadedVolumes(context, loader)) {
    if (await mayHaveFiles(getPath(context, name))) return;
  }

  const { application, instance } = loader.assignment;
  const { name } = must(loader.dumps[0], 'a loader has a dump');
  throw new Error(
    `the new directory of ${name} has stayed empty, so the dump was loaded elsewhere or not at all. Make service ${instance?.service} and the restore command keep their data in \${${toVolumeReference(application, name)}}, apply the file, and restore again`,
  );
}

async function mayHaveFiles(directory: string): Promise<boolean> {
  // A worker without root may be unable to read what a container has created.
  const entries = await opendir(directory).catch(() => null);
  if (entries === null) return true;
  for await (const entry of entries) {
    if (!entry.isDirectory() || (await mayHaveFiles(join(directory, entry.name)))) return true;
  }
  return false;
}
