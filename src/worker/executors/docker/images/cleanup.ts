/**
 * Removes old images, so that deploys do not fill the engine's disk. The worker records the images
 * that it has pulled, and never removes any other image. Before each removal it asks the leader,
 * through an `ImageAdvisor`, whether the cluster still needs the image.
 *
 * - Normally, an image is removed when nothing has used or needed it for the retention period.
 * - If the disk is nearly full, or a call has failed for lack of space, images are removed sooner.
 *   That includes the images that only older versions of services need.
 */
import { readFileSync } from 'node:fs';
import { replaceFileSync } from '../../../../../storage/files.ts';
import { LOCAL_IMAGE_PREFIX } from '../../../../model/services/local-images.ts';
import type { MonotonicTime, WallTime } from '../../../../model/time.ts';
import {
  MAX_REPORTED_IMAGES,
  normalizeImageName,
  splitImageName,
} from '../../../../protocol/image-name.ts';
import type { Clock } from '../../../../shared/clock.ts';
import type { Logger } from '../../../../shared/logger.ts';
import type { ImageDetails } from '../api-types.ts';
import type { DockerClient } from '../client.ts';
import { engineSays } from '../engine/errors.ts';
import type { ImageAdvisor } from './advisor.ts';
import { findDigest } from './image.ts';
import { keepBuild } from './kept-builds.ts';
import { type ImageRequest, isInRegistry } from './origin.ts';

interface PulledImage {
  /**
   * The normalized tags and digests under which the worker has pulled the image. A tag may have
   * moved to another image since.
   */
  readonly names: readonly string[];
  /** When the image was last used or needed. */
  usedAt: MonotonicTime;
  /** `usedAt` when this process last wrote the file. */
  savedUsedAt?: MonotonicTime;
}

interface Options {
  readonly imageRetentionMs: number;
  /** Called when `withoutSpace` changes. */
  readonly onChange: () => void;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** An image that no container uses. */
interface UnusedImage {
  readonly id: string;
  readonly image: PulledImage;
  readonly tags: readonly string[];
  /** The names under which a task would get this image. */
  readonly names: readonly string[];
}

/** The longest retention on a nearly full disk. */
const SHORT_RETENTION_MS = 60_000;
const MAX_PASS_INTERVAL_MS = 60_000;

/** How far the time of an image's last use may lag in the file. */
const MAX_UNSAVED_MS = 300_000;

/** How long the worker reports an image that had no space, unless a later try succeeds. */
const NO_SPACE_REPORT_MS = 3_600_000;
const NO_SPACE = /no space left on device|disk quota exceeded/i;

const toRepository = (name: string): string => splitImageName(normalizeImageName(name)).repository;
const isUnsaved = ({ usedAt, savedUsedAt }: PulledImage): boolean =>
  savedUsedAt === undefined || usedAt - savedUsedAt > MAX_UNSAVED_MS;
const isDigest = (name: string): boolean => name.includes('@');
/** Docker lists an image without tags as `<none>:<none>`. Podman lists digests among the tags. */
const listTags = ({ RepoTags }: ImageDetails): string[] =>
  (RepoTags ?? []).filter((name) => !name.startsWith('<') && !isDigest(name));

/** The leader judges only a limited number of names at once. */
function fitIntoOneQuestion(images: readonly UnusedImage[]): UnusedImage[] {
  const fitting: UnusedImage[] = [];
  let remainingNames = MAX_REPORTED_IMAGES;
  for (const image of images) {
    if (image.names.length > remainingNames) continue;
    remainingNames -= image.names.length;
    fitting.push(image);
  }
  return fitting;
}

export class PulledImages {
  readonly #docker: DockerClient;
  readonly #options: Options;
  readonly #byId = new Map<string, PulledImage>();
  /** By repository, the id of the last pull that has led to an image of somebody else. */
  readonly #foreignPulls = new Map<string, string>();
  #file: string | undefined;
  /** When `removeOld` may run again. */
  #nextPassAt = Number.NEGATIVE_INFINITY;
  #advisor: ImageAdvisor | null = null;
  #removalCount = 0;
  #withoutSpace: { readonly image: string; readonly at: MonotonicTime } | null = null;

  constructor(docker: DockerClient, options: Options) {
    this.#docker = docker;
    this.#options = options;
  }

  /** Whether this worker, or an earlier process of it, has pulled an image that is still there. */
  get hasAny(): boolean {
    return this.#byId.size > 0;
  }

  /** The latest image for which the engine had no space, although old images had been removed. */
  get withoutSpace(): string | null {
    return this.#withoutSpace?.image ?? null;
  }

  /** No image is removed without an advisor. Each session with a leader brings a new advisor. */
  setAdvisor(advisor: ImageAdvisor): void {
    this.#advisor = advisor;
  }

  /**
   * Reads the list of images that an earlier worker process has pulled. If the list is missing or
   * unreadable, those images are never removed.
   */
  open(file: string | undefined): void {
    this.#file = file;
    if (file === undefined) return;

    const { clock } = this.#options;
    try {
      // Each row is [id, names, date of the last use].
      for (const [id, names, date] of JSON.parse(readFileSync(file, 'utf8'))) {
        const ageMs = Math.max(0, clock.wallMs() - (date as WallTime));
        this.#byId.set(id, { names: [...names], usedAt: clock.nowMs() - ageMs });
      }
    } catch {
      this.#byId.clear();
    }
  }

  /** Runs `pull` and records the image, unless somebody else had already put it into the engine. */
  async track(name: string, pull: () => Promise<void>): Promise<void> {
    const before = await this.#docker.images.list();
    await this.withSpace(name, pull);
    // Another version of the image that had no space did fit, so that report is out of date.
    if (this.withoutSpace !== null && toRepository(this.withoutSpace) === toRepository(name))
      this.#setWithoutSpace(null);

    const { Id, RepoDigests } = await this.#docker.images.inspect(normalizeImageName(name));
    if (Id === undefined) return;
    const known = this.#byId.get(Id)?.names;
    const belongsToOthers = known === undefined && before.some((image) => image.Id === Id);
    if (belongsToOthers) {
      this.#foreignPulls.set(toRepository(name), Id);
      return;
    }

    const allNames = [...(known ?? []), name, ...(RepoDigests ?? [])];
    const names = [...new Set(allNames.map(normalizeImageName))];
    this.#byId.set(Id, { names, usedAt: this.#options.clock.nowMs() });
    if (names.length !== known?.length) this.#save();
  }

  /** Whether the worker has pulled the image with this id from the repository of `name`. */
  #wasPulled(id: string, name: string): boolean {
    const repository = toRepository(name);
    const repositories = this.#byId.get(id)?.names.map(toRepository) ?? [];
    return repositories.includes(repository) || this.#foreignPulls.get(repository) === id;
  }

  /**
   * Returns the digest or the local id to which a service is pinned, if the service has got this
   * image for its request. No registry could replace a local image, so that image is also kept.
   */
  async pin(request: ImageRequest, image: ImageDetails): Promise<string | null> {
    const name = request.run.image;
    const pin = findDigest(name, image, this.#wasPulled(image.Id ?? '', name));
    if (!pin?.startsWith(LOCAL_IMAGE_PREFIX)) return pin;

    if (await isInRegistry(this.#docker, this.#options.clock, request, image))
      return findDigest(name, image, true);
    await keepBuild(this.#docker, name, image);
    return pin;
  }

  /**
   * Marks an image as used. Call this before creating a container. If several images have had the
   * same tag, the image that was recorded last is marked.
   */
  use(name: string): void {
    const normalized = normalizeImageName(name);
    const image = [...this.#byId.values()].findLast(({ names }) => names.includes(normalized));
    if (image !== undefined) image.usedAt = this.#options.clock.nowMs();
  }

  /**
   * Runs a call that needs space on the engine's disk for the image `name`. While the call fails
   * for lack of space, old images are removed and the call is repeated. Nobody knows how much space
   * is missing, and each try may download the image again, so each round removes twice as many
   * images.
   */
  async withSpace<Result>(name: string, call: () => Promise<Result>): Promise<Result> {
    for (let batchSize = 1; ; batchSize *= 2) {
      // Another attempt may make room at the same time, so its removals count too.
      const countBefore = this.#removalCount;
      try {
        const result = await call();
        if (this.withoutSpace === name) this.#setWithoutSpace(null);
        return result;
      } catch (error) {
        if (!(error instanceof Error && engineSays(error, NO_SPACE))) throw error;

        const { unneeded, older } = await this.#listRemovable();
        for (const image of [...unneeded, ...older]) {
          if (this.#removalCount < countBefore + batchSize) await this.#remove(image);
        }
        if (this.#removalCount > countBefore) continue;

        this.#setWithoutSpace(name);
        error.message +=
          ". No further old image can be removed: free some space on the engine's disk";
        throw error;
      }
    }
  }

  #setWithoutSpace(image: string | null): void {
    const hasChanged = image !== this.withoutSpace;
    this.#withoutSpace = image === null ? null : { image, at: this.#options.clock.nowMs() };
    if (hasChanged) this.#options.onChange();
  }

  /**
   * Removes the images that are old and not needed, unless that was just done. While the disk is
   * low, it also removes the images of older versions of services. Never rejects.
   */
  async removeOld(): Promise<void> {
    const { clock, logger, imageRetentionMs } = this.#options;
    const advisor = this.#advisor;
    if (this.#withoutSpace !== null && clock.nowMs() - this.#withoutSpace.at > NO_SPACE_REPORT_MS)
      this.#setWithoutSpace(null);
    if (advisor === null || this.#byId.size === 0 || clock.nowMs() < this.#nextPassAt) return;

    const shortMs = Math.min(imageRetentionMs, SHORT_RETENTION_MS);
    // No other pass may begin while this one runs.
    this.#nextPassAt = Number.POSITIVE_INFINITY;
    const count = this.#byId.size;
    try {
      const retentionMs = advisor.isDiskLow() ? shortMs : imageRetentionMs;
      await this.#removeUnusedSince(clock.nowMs() - retentionMs, advisor);
      const older = advisor.isDiskLow() ? (await this.#listRemovable()).older : [];
      for (const image of older) {
        if (advisor.isDiskLow()) await this.#remove(image);
      }
    } catch (error) {
      logger.log('info', 'old images could not be listed', { error: (error as Error).message });
    }

    if (this.#byId.size !== count || [...this.#byId.values()].some(isUnsaved)) this.#save();
    this.#nextPassAt = clock.nowMs() + Math.min(imageRetentionMs, MAX_PASS_INTERVAL_MS);
  }

  async #removeUnusedSince(since: MonotonicTime, advisor: ImageAdvisor): Promise<void> {
    const candidates = await this.#syncWithEngine();
    const old = fitIntoOneQuestion(candidates.filter(({ image }) => image.usedAt < since));
    if (old.length === 0) return;

    const unneeded = new Set((await advisor.judge(old.flatMap(({ names }) => names))).unneeded);
    for (const unused of old) {
      const { id, image, names } = unused;
      const wasUsedMeanwhile = image.usedAt >= since || this.#byId.get(id) !== image;
      if (wasUsedMeanwhile) continue;

      // If the image stays, the leader is asked again only after another retention period.
      image.usedAt = this.#options.clock.nowMs();
      if (names.every((name) => unneeded.has(name))) await this.#remove(unused);
    }
  }

  /**
   * Lists the images that may go when space is short, however recently they were used: those that
   * nothing needs, and those that only older versions of services need. Each list is oldest first.
   */
  async #listRemovable(): Promise<{ unneeded: UnusedImage[]; older: UnusedImage[] }> {
    const unused = fitIntoOneQuestion(await this.#syncWithEngine());
    if (this.#advisor === null || unused.length === 0) return { unneeded: [], older: [] };

    const verdict = await this.#advisor.judge(unused.flatMap(({ names }) => names));
    const allowed = new Set([...verdict.unneeded, ...verdict.older]);

    // `verdict.older` begins with the oldest version, and an image ranks by the newest version that
    // needs it. The rank -1 means that nothing needs the image.
    const getRank = ({ names }: UnusedImage): number =>
      Math.max(-1, ...names.map((name) => verdict.older.indexOf(name)));
    const removable = unused
      .filter(({ names }) => names.every((name) => allowed.has(name)))
      .map((image) => ({ ...image, rank: getRank(image) }))
      .sort((a, b) => a.rank - b.rank || a.image.usedAt - b.image.usedAt);
    return {
      unneeded: removable.filter(({ rank }) => rank < 0),
      older: removable.filter(({ rank }) => rank >= 0),
    };
  }

  /** Never rejects. */
  async #remove({ id, image, tags }: UnusedImage): Promise<void> {
    const { logger } = this.#options;
    try {
      // An engine refuses to remove an image by its id while it has several tags.
      for (const name of [...tags.slice(1), id]) await this.#docker.images.remove(name);
      this.#byId.delete(id);
      this.#removalCount++;
      logger.log('info', 'an old image was removed', { image: image.names[0] });
    } catch (error) {
      const fields = { id, error: (error as Error).message };
      logger.log('info', 'an old image could not be removed', fields);
    }
  }

  /**
   * Forgets the images that are gone, and refreshes `usedAt` of those that a container uses.
   * Returns the unused images.
   */
  async #syncWithEngine(): Promise<UnusedImage[]> {
    const recorded = [...this.#byId];
    const present = new Map(
      (await this.#docker.images.list()).map((details) => [details.Id, listTags(details)]),
    );
    const used = new Set(await this.#docker.images.listUsed());

    const unused: UnusedImage[] = [];
    for (const [id, image] of recorded) {
      const tags = present.get(id);
      if (tags === undefined) {
        this.#byId.delete(id);
        continue;
      }

      // If somebody else has tagged the image, it is no longer the worker's to remove.
      const hasForeignTag = tags.some((tag) => !image.names.includes(normalizeImageName(tag)));
      if (hasForeignTag) continue;
      if (used.has(id)) {
        image.usedAt = this.#options.clock.nowMs();
        continue;
      }

      const names = [...tags, ...image.names.filter(isDigest)];
      unused.push({ id, image, tags, names });
    }
    return unused;
  }

  #save(): void {
    if (this.#file === undefined) return;
    const { clock } = this.#options;
    const rows = [...this.#byId].map(([id, image]) => {
      image.savedUsedAt = image.usedAt;
      return [id, image.names, Math.round(clock.wallMs() - (clock.nowMs() - image.usedAt))];
    });

    try {
      replaceFileSync(this.#file, JSON.stringify(rows));
    } catch (error) {
      this.#options.logger.log(
        'warn',
        `${this.#file} cannot be written: ${(error as Error).message}`,
      );
    }
  }
}
