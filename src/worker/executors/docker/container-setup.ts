/**
 * Builds the container of an attempt, up to the point at which attempt.ts can start it:
 *
 * 1. `writeNodeFiles` writes the files that must exist on the node beforehand.
 * 2. `create` checks the policy, pulls the image, prepares the mounts and creates the container.
 * 3. `populate` copies files into the container.
 *
 * Each step throws the engine's errors, and may be repeated after an outage of the engine.
 *
 * A *preflight* creates a container only to check that a new version of a service could run here. A
 * `beforeRollout` task, such as a migration, runs before that version's instances start.
 */

import type { FileHandle } from 'node:fs/promises';
import { listTmpfsTargets } from '../../../model/options/engine.ts';
import { hasPermissions } from '../../../model/service.ts';
import { CONTAINER_OPTIONS, type ContainerRun, type Mount } from '../../../model/task.ts';
import { hasSentFolder } from '../../../model/tasks/archive.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import { pause } from '../../../shared/clock.ts';
import { jitter, systemRandom } from '../../../shared/random.ts';
import { getWritableMounts, type WriteAccess } from '../../resources/directories.ts';
import type { ExecutorHooks } from '../executor.ts';
import { writeResults } from '../results.ts';
import type { AttemptContext } from './context.ts';
import { buildCreateRequest } from './create-request.ts';
import { ORIGINAL_IMAGE_LABEL } from './engine/containers.ts';
import { DockerApiError, engineSays } from './engine/errors.ts';
import { NETWORK_NOT_FOUND } from './exits/error-outcome.ts';
import { pullImage } from './images/pull.ts';
import { refuseUncoveredVolumes } from './images/uncovered-volumes.ts';
import { FALLBACK_LOG_CONFIG, LOG_CONFIG } from './logs/output.ts';
import { type Detour, findEnclosedFiles, prepareDetour, whileCopying } from './mounts/detour.ts';
import { findOwners, putFilesWithPermissions } from './mounts/file-permissions.ts';
import { prepareMounts } from './mounts/image-mounts.ts';
import type { LateMounts } from './mounts/late-mounts.ts';
import { createMountPoints } from './mounts/mount-points.ts';
import {
  type CreateRequest,
  checkCopying,
  createWithRelativeLinks,
  isRefusedLink,
} from './mounts/relative-links.ts';
import {
  createParents,
  findMissingParents,
  findVolumeFiles,
  type MissingParents,
  type VolumeFile,
  writeVolumeFiles,
} from './mounts/volume-files.ts';
import { describeWriteConflict, identifyMounts, WRITES_LABEL } from './mounts/writers.ts';
import { NETWORK_LABEL, refuseApplicationNetwork } from './networks/networks.ts';
import { ADDRESS_LABEL } from './networks/service-addresses.ts';
import { applyPolicy } from './policy.ts';
import { putFiles, putJobFiles } from './results-archive.ts';
import { putWorkDirectory } from './sent-files.ts';

/** How often a waiting attempt checks whether another container still writes to its mounts. */
const WRITER_POLL_MS = 1000;
const HOSTS_FILE = '/etc/hosts';
const MAX_NETWORK_LOSSES = 3;
/** The paths at which a file or volume replaces the image's list of users or groups. */
const USER_LIST_PATH = /^\/etc(\/passwd|\/group|\/)?$/;

export class ContainerSetup {
  readonly #assignment: Assignment;
  readonly #run: ContainerRun;
  readonly #hooks: ExecutorHooks;
  readonly #context: AttemptContext;
  readonly #signal: AbortSignal;
  /** The service's files whose targets lie inside a volume. */
  readonly #volumeFiles: readonly VolumeFile[];
  /** The variables with the results of dependencies. Step 1 sets them for step 2. */
  #resultVariables: Record<string, string> = {};
  /**
   * The mounts that must come after the image's own VOLUMEs, which would otherwise hide parts of
   * them. Step 2 sets this, and it stays null if there are none.
   */
  #lateMounts: LateMounts | null = null;
  /** Step 2 sets this too, if a file is mounted inside a read-only volume or mount. */
  #detour: Detour | null = null;
  /**
   * Step 3 looks for these only once. A failed copy can leave the directories behind with root as
   * their owner, and the next copy must still give them to the container's user.
   */
  #missingParents: MissingParents | null = null;
  /** Set when the engine has refused a copy because of a link in the image (relative-links.ts). */
  #needsRelativeLinks = false;
  #hasPulled = false;
  /** This changes to FALLBACK_LOG_CONFIG if the engine lacks the preferred log driver. */
  #logConfig: object = LOG_CONFIG;

  /** `signal` aborts an image pull, or the wait for another writer of the same mounts. */
  constructor(
    assignment: Assignment,
    run: ContainerRun,
    hooks: ExecutorHooks,
    context: AttemptContext,
    signal: AbortSignal,
  ) {
    this.#assignment = assignment;
    this.#run = run;
    this.#hooks = hooks;
    this.#context = context;
    this.#signal = signal;
    this.#volumeFiles = assignment.preflight
      ? []
      : findVolumeFiles(context.files, context.volumes, assignment.epoch);
  }

  /** Writes the results of the task's dependencies into `results`, and the files for volumes. */
  async writeNodeFiles(results: FileHandle | null): Promise<void> {
    if (results !== null)
      this.#resultVariables = await writeResults(this.#assignment, this.#hooks, results.fd);
    await writeVolumeFiles(this.#volumeFiles);
  }

  /**
   * Creates the container, and returns its id. Returns null if the attempt is stopped before that.
   */
  async create(): Promise<string | null> {
    const { docker, policy, clock, files } = this.#context;
    const signal = this.#signal;
    while (!signal.aborted) {
      const run = await applyPolicy(this.#run, policy, files.length > 0);
      if (run.pull === 'always' && !this.#hasPulled) await this.#pull(run.image);

      const writes = await this.#listWrites(run);
      let conflict = await describeWriteConflict(docker, this.#assignment, writes);

      if (conflict === null && !signal.aborted) {
        const id = await this.#tryCreate(run, writes);
        if (id === null) continue;
        // Check again, because two workers may have checked at the same time. Now that this
        // container exists, at least one of the workers will see the other's container.
        conflict = await describeWriteConflict(docker, this.#assignment, writes);
        if (conflict === null) return id;
        await docker.containers.remove(id);
      }

      if (conflict !== null) this.#hooks.onWaiting?.(conflict);
      await pause(clock, jitter(systemRandom, WRITER_POLL_MS), signal);
    }
    return null;
  }

  /** The mounts and volumes to which the container will write. */
  async #listWrites(run: ContainerRun): Promise<WriteAccess[]> {
    const mounts = getWritableMounts({ ...this.#assignment, run });
    const volumes = this.#context.volumes.filter(({ readOnly }) => !readOnly);
    return [...(await identifyMounts(mounts)), ...(await identifyMounts(volumes))];
  }

  /**
   * Tries to create the container, and returns its id. Returns null if the caller should try again,
   * for example because the image was missing and has now been pulled.
   */
  async #tryCreate(run: ContainerRun, writes: readonly WriteAccess[]): Promise<string | null> {
    const { docker, containerName, volumes } = this.#context;
    try {
      this.#context.images.use(run.image);
      const image = await docker.images.toLocalName(run.image);
      await refuseApplicationNetwork(docker, run.network);
      await refuseUncoveredVolumes(docker, this.#assignment, image);
      const prepared = await this.#prepareImageMounts({ ...run, image });
      this.#lateMounts = prepared.lateMounts;
      this.#detour = await this.#prepareDetour(prepared.run);
      const joined = await this.#joinNetwork(prepared.run);

      const options = {
        assignment: this.#assignment,
        context: this.#context,
        writes,
        resultVariables: this.#resultVariables,
        lateMounts: this.#lateMounts,
        volumeFiles: this.#volumeFiles,
        detour: this.#detour,
        logConfig: this.#logConfig,
      };
      const mounts = [...(joined.mounts ?? []), ...volumes];
      return await this.withNetwork(() =>
        this.#context.images.withSpace(run.image, () =>
          this.#createContainer(containerName, buildCreateRequest(joined, options), mounts),
        ),
      );
    } catch (error) {
      if (!(error instanceof DockerApiError)) throw error;

      // Podman reports a name conflict with status 500 instead of 409.
      if (error.status === 409 || engineSays(error, /name is already in use/))
        return this.#reuseOrRemoveExisting(error);

      await this.#repairOrThrow(error, run);
      return null;
    }
  }

  #createContainer(
    name: string,
    request: CreateRequest,
    mounts: readonly Mount[],
  ): Promise<string> {
    const { docker } = this.#context;
    if (!this.#needsRelativeLinks) return docker.containers.create(name, request);

    const targets = mounts.map(({ target }) => target);
    return createWithRelativeLinks(docker, name, request, targets, this.#helperLabels);
  }

  /**
   * Runs `copy` on the new container `id`. If the engine refuses because of a link in the image,
   * this removes the container, and the caller must create it again.
   */
  async #tryCopy(id: string, copy: () => Promise<void>): Promise<'ready' | 'removed'> {
    try {
      await copy();
      return 'ready';
    } catch (error) {
      // A second refusal is due to a link that is not the image's, such as one inside a mount.
      if (!isRefusedLink(error) || this.#needsRelativeLinks) throw error;
      this.#needsRelativeLinks = true;
      await this.#context.docker.containers.remove(id);
      return 'removed';
    }
  }

  async #prepareDetour({ mounts = [] }: ContainerRun): Promise<Detour | null> {
    const { docker, volumes, detourFolders } = this.#context;
    const files = await findEnclosedFiles(
      [...mounts, ...this.#volumeFiles],
      [...volumes, ...mounts],
    );
    if (files.length === 0 || (await docker.isPodman())) return null;
    return prepareDetour(files, detourFolders.open(this.#assignment.epoch));
  }

  /** Removes the cause of a failed creation, if that is a missing log driver or image. */
  async #repairOrThrow(error: DockerApiError, run: ContainerRun): Promise<void> {
    const lacksLogDriver = this.#logConfig === LOG_CONFIG && engineSays(error, /log driver/i);
    if (lacksLogDriver) {
      this.#logConfig = FALLBACK_LOG_CONFIG;
      return;
    }

    const canPullHelp = error.status === 404 && run.pull !== 'never' && !this.#hasPulled;
    if (!canPullHelp) throw error;
    await this.#pull(run.image);
  }

  /**
   * Handles a container name that is already taken. If an earlier call created the container and
   * its response was lost, that container is used. If the instance is being restarted in place, its
   * previous container is removed.
   */
  async #reuseOrRemoveExisting(error: Error): Promise<string | null> {
    const { docker, containerName } = this.#context;
    const { Id, Config, State } = await docker.containers.inspect(containerName);
    if (Config.Labels['quorate.task'] !== this.#assignment.taskId) throw error;
    if (State.Status === 'created') return Id;
    await docker.containers.remove(Id);
    return null;
  }

  /**
   * Connects the container to its application's network. It also mounts the hosts file with the
   * names of the application's services, unless the container has its own /etc/hosts.
   */
  async #joinNetwork(run: ContainerRun): Promise<ContainerRun> {
    const { network, files } = this.#context;
    if (network === null) return run;

    const source = await network.prepare();
    const mounts = [...(run.mounts ?? [])];
    if (![...mounts, ...files].some(({ target }) => target === HOSTS_FILE))
      mounts.push({ source, target: HOSTS_FILE, readOnly: true });
    // The hosts file already includes the container's extra hosts.
    return { ...run, mounts, network: network.name, extraHosts: [] };
  }

  /**
   * Runs a call that needs the application's network. Another worker on the same engine may just
   * have removed that network as unused. In that case, the network is recreated and the call
   * repeated.
   */
  async withNetwork<Result>(call: () => Promise<Result>): Promise<Result> {
    const { network } = this.#context;
    for (let losses = 0; ; losses++) {
      try {
        return await call();
      } catch (error) {
        const isLost = error instanceof DockerApiError && engineSays(error, NETWORK_NOT_FOUND);
        if (network === null || !isLost || losses === MAX_NETWORK_LOSSES) throw error;
        await network.prepare();
      }
    }
  }

  async #pull(image: string): Promise<void> {
    await this.#context.images.track(image, () =>
      pullImage(image, {
        docker: this.#context.docker,
        clock: this.#context.clock,
        login: this.#assignment.registryLogin,
        timeoutMs: this.#run.pullTimeout ?? CONTAINER_OPTIONS.pullTimeout,
        signal: this.#signal,
        progress: (fraction, message) => this.#hooks.progress(fraction, message),
      }),
    );
    this.#hasPulled = true;
  }

  /**
   * Puts the mount points and files that the program expects into the created container. If the
   * result is `removed`, the caller must go back to step 2.
   */
  populate(id: string, results: FileHandle | null): Promise<'ready' | 'removed'> {
    const link = this.#detour?.link.source ?? null;
    return this.#tryCopy(id, () => whileCopying(link, () => this.#copyInto(id, results)));
  }

  async #copyInto(id: string, results: FileHandle | null): Promise<void> {
    const { docker, files } = this.#context;
    await this.#createMountPoints(id);
    // So far, only helper containers have been written to. The parent directories must come before
    // any other access to this container's files, or the engine would create them as root.
    this.#missingParents ??= await findMissingParents(this.#volumeFiles);
    await createParents(docker, id, this.#missingParents);

    // A preflight will read the image's programs, and a worker that adopts an instance will read
    // its files. By then it would be too late to replace the container.
    if (this.#assignment.preflight || files.length > 0) await checkCopying(docker, id);

    // A preflight copies no files. A file could be inside a mount, where the old instance would
    // see it.
    if (this.#assignment.preflight) return await this.#checkOwners(id);
    await this.#putServiceFiles(id);

    // Jobs and `beforeRollout` tasks get files for their return value and for the results of their
    // dependencies. An instance of a service has neither.
    const isInstance = this.#assignment.instance !== undefined;
    if (!isInstance) await putJobFiles(docker, id, results);

    const sent = hasSentFolder(this.#run) ? this.#hooks.readSent?.() : undefined;
    if (sent !== undefined)
      await putWorkDirectory(this.#context, id, this.#run, sent, this.#signal);
  }

  async #putServiceFiles(id: string): Promise<void> {
    const { docker, files } = this.#context;
    const copied = files.filter(
      ({ target }) => !this.#volumeFiles.some((file) => file.target === target),
    );

    // Copy the files without permissions first, because one of them may be the /etc/passwd that
    // defines the owner of another file.
    await putFiles(
      docker,
      id,
      copied.filter((file) => !hasPermissions(file)),
    );

    const withPermissions = [...copied, ...this.#volumeFiles].filter(hasPermissions);
    if (withPermissions.length === 0) return;
    const { Image } = await docker.containers.inspect(id);
    await putFilesWithPermissions(docker, id, withPermissions, (mount) =>
      this.#createHelper(Image, '', mount),
    );
  }

  /** Checks the owners of files, so that a typo fails the rollout before the old instance stops. */
  async #checkOwners(id: string): Promise<void> {
    const { docker, files } = this.#context;
    const { targets = [] } = this.#assignment.preflight ?? {};
    // Skip the check if a file or volume replaces the list of users or groups. The container of a
    // preflight has no files or volumes, so it would not know those users.
    if (!targets.some((target) => USER_LIST_PATH.test(target))) await findOwners(docker, id, files);
  }

  /** Apart from instances and preflights, only a `beforeRollout` task has a service's config. */
  get #isBeforeRollout(): boolean {
    const { config, instance, preflight } = this.#assignment;
    return config !== undefined && instance === undefined && !preflight;
  }

  /** The engine usually creates mount points itself. Returns the volumes in which it cannot. */
  #listVolumesNeedingMountPoints(): readonly Mount[] {
    const { volumes } = this.#context;
    // A `beforeRollout` task mounts volumes read-only, so the engine cannot write to them.
    if (this.#isBeforeRollout) return volumes;
    // Podman cannot copy files into a late mount (late-mounts.ts).
    if (this.#lateMounts !== null) return volumes.filter(({ readOnly }) => !readOnly);
    return [];
  }

  /**
   * A mount at /data/cache, inside a volume at /data, needs the mount point `cache` in that volume.
   * This creates such mount points through a helper with the image and user of the container `id`.
   */
  async #createMountPoints(id: string): Promise<void> {
    const outerVolumes = this.#listVolumesNeedingMountPoints();
    if (outerVolumes.length === 0) return;

    const { docker, volumes } = this.#context;
    const tmpfs = listTmpfsTargets(this.#run).map((target) => ({ target }));
    const mounts = [...volumes, ...(this.#run.mounts ?? []), ...this.#volumeFiles, ...tmpfs];
    const createWriter = async (helperMount: Mount): Promise<string> => {
      const { Image, Config } = await docker.containers.inspect(id);
      return this.#createHelper(Image, Config.User ?? '', helperMount);
    };

    for (const volume of outerVolumes)
      await createMountPoints(docker, volume, mounts, createWriter);
  }

  /**
   * Creates a container that is never started. It is used to write to `mount`, or to read the image
   * if `mount` is null. An empty `user` means the image's own user.
   */
  async #createHelper(image: string, user: string, mount: Mount | null): Promise<string> {
    const { docker, containerName } = this.#context;
    const name = `${containerName}.${mount === null ? 'reader' : 'writer'}`;
    await docker.containers.remove(name);
    const request = {
      Image: image,
      User: user,
      Cmd: ['unused'],
      Labels: this.#helperLabels,
      HostConfig: {
        NetworkMode: 'none',
        Mounts:
          mount === null ? [] : [{ Type: 'bind', Source: mount.source, Target: mount.target }],
      },
    };

    for (;;) {
      const id = await this.#createContainer(name, request, []);
      if ((await this.#tryCopy(id, () => checkCopying(docker, id))) === 'ready') return id;
    }
  }

  /** A helper must not count as a writer or a member of a network, whatever its image says. */
  get #helperLabels(): CreateRequest['Labels'] {
    return {
      ...this.#context.labels,
      [WRITES_LABEL]: '[]',
      [NETWORK_LABEL]: '',
      [ADDRESS_LABEL]: '',
      [ORIGINAL_IMAGE_LABEL]: '',
    };
  }

  /** Prepares the volumes, and adds the mounts that the image's VOLUME lines make necessary. */
  async #prepareImageMounts(
    run: ContainerRun,
  ): Promise<{ run: ContainerRun; lateMounts: LateMounts | null }> {
    if (this.#assignment.preflight) return { run, lateMounts: null };

    const { image, user, mounts = [] } = run;
    const { added, late } = await prepareMounts({
      ...this.#context,
      image,
      mounts,
      tmpfsTargets: listTmpfsTargets(run),
      user: user ?? null,
      signal: this.#signal,
      isBeforeRollout: this.#isBeforeRollout,
      createHelper: (mount) => this.#createHelper(image, user ?? '', mount),
    });

    return { run: { ...run, mounts: [...mounts, ...added] }, lateMounts: late };
  }
}
