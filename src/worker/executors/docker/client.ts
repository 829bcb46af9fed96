/**
 * The worker's calls to its container engine, which is Docker or Podman. Both serve Docker's API on
 * a Unix socket. Where Podman's version of that API falls short, a method uses Podman's own API
 * instead, so that callers rarely need to know which engine they have.
 * The calls are grouped by their subjects, in the folder engine/.
 */
import type { MonotonicTime } from '../../../model/time.ts';
import { type Clock, systemClock } from '../../../shared/clock.ts';
import type { EngineInfo, EngineVersion } from './api-types.ts';
import { ArchiveCalls } from './engine/archives.ts';
import { CommandCalls } from './engine/commands.ts';
import { EngineConnection } from './engine/connection.ts';
import { ContainerCalls } from './engine/containers.ts';
import { ExitCalls } from './engine/exits.ts';
import { ImageCalls } from './engine/images.ts';
import { NetworkCalls } from './engine/networks.ts';

/**
 * Whether the engine enforces the memory limits of containers. Podman's `MemoryLimit` only says
 * what the kernel supports. It is true even for a rootless engine with version 1 of control groups,
 * which such an engine cannot use.
 */
export function limitsMemory(info: EngineInfo): boolean {
  if (info.MemoryLimit === false || info.CgroupDriver === 'none') return false;
  const isRootlessOnVersion1 =
    info.CgroupVersion === '1' && info.SecurityOptions?.includes('name=rootless');
  return !isRootlessOnVersion1;
}

/** A client for Docker or Podman. Methods reject with DockerApiError or DockerUnavailableError. */
export class DockerClient {
  readonly socket: string;
  readonly containers: ContainerCalls;
  readonly commands: CommandCalls;
  readonly exits: ExitCalls;
  readonly archives: ArchiveCalls;
  readonly images: ImageCalls;
  readonly networks: NetworkCalls;
  readonly #engine: EngineConnection;
  #lackedLiveRestoreAt: MonotonicTime = Number.NEGATIVE_INFINITY;

  /** The clock paces the checks for an unreported exit. */
  constructor(socket: string, clock: Clock = systemClock) {
    this.socket = socket;
    this.#engine = new EngineConnection(socket);
    this.containers = new ContainerCalls(this.#engine);
    this.commands = new CommandCalls(this.#engine);
    this.exits = new ExitCalls(this.#engine, this.containers, clock);
    this.archives = new ArchiveCalls(this.#engine);
    this.images = new ImageCalls(this.#engine);
    this.networks = new NetworkCalls(this.#engine);
  }

  /** Aborts all requests, including those that are waiting for a container to exit. */
  close(): void {
    this.#engine.close();
  }

  isPodman(): Promise<boolean> {
    return this.#engine.isPodman();
  }

  getInfo(): Promise<EngineInfo> {
    return this.#engine.get('/info');
  }

  async getKernelVersion(): Promise<string> {
    return (await this.#engine.get<EngineVersion>('/version')).KernelVersion;
  }

  /**
   * Whether Docker leaves its containers running when it stops. Docker starts several programs to
   * answer this, so a "no" that is younger than `maxAgeMs` is used again. A "yes" is never used
   * again, because an outdated "yes" could turn an interrupted job into a success.
   */
  async hasLiveRestore(maxAgeMs = 0): Promise<boolean> {
    if (systemClock.nowMs() - this.#lackedLiveRestoreAt < maxAgeMs) return false;
    const isOn = !(await this.isPodman()) && (await this.getInfo()).LiveRestoreEnabled === true;
    if (!isOn) this.#lackedLiveRestoreAt = systemClock.nowMs();
    return isOn;
  }
}
