/** The parts of the Docker Engine API's responses that the worker reads. */

export interface EngineInfo {
  /** The engine's own directory, which has the images unless containerd keeps them. */
  readonly DockerRootDir: string;
  /** The storage driver, or with the containerd image store the snapshotter. */
  readonly Driver?: string;
  /** Pairs of a name and a value. */
  readonly DriverStatus?: readonly (readonly string[])[] | null;
  readonly Containerd?: { readonly Address?: string };
  readonly MemoryLimit?: boolean;
  readonly LiveRestoreEnabled?: boolean;
  readonly CgroupDriver?: string;
  readonly CgroupVersion?: string;
  readonly SecurityOptions?: readonly string[] | null;
}

export interface ContainerState {
  /** The id of the container's first process, as the engine sees it. */
  readonly Pid?: number;
  readonly Status:
    | 'created'
    | 'running'
    | 'paused'
    | 'restarting'
    | 'removing'
    | 'exited'
    | 'dead'
    | 'configured'
    | 'initialized'
    | 'stopped';
  readonly ExitCode: number;
  readonly OOMKilled: boolean;
  /** Only in Podman's own API. Any signal that was sent through the engine sets this field. */
  readonly StoppedByUser?: boolean;
  /** In the format of RFC 3339. */
  readonly FinishedAt: string;
  readonly StartedAt: string;
}

export interface ContainerSummary {
  readonly Id: string;
  /** Each name begins with a slash. */
  readonly Names: readonly string[];
  readonly State: ContainerState['Status'];
  /** Unix time in seconds. */
  readonly Created: number;
  readonly Labels: { readonly [name: string]: string };
}

export interface ContainerDetails {
  readonly Id: string;
  readonly Name: string;
  readonly State: ContainerState;
  readonly LogPath: string;
  /** The id of the container's image. */
  readonly Image: string;
  readonly Config: {
    readonly Labels: ContainerSummary['Labels'];
    /** Each entry has the form NAME=VALUE. */
    readonly Env: readonly string[];
    readonly StopSignal?: string;
    readonly User?: string;
    readonly WorkingDir?: string;
    readonly Entrypoint?: readonly string[] | string | null;
    readonly Cmd?: readonly string[] | null;
  };
  readonly HostConfig: { readonly Init?: boolean };
  readonly Mounts?: readonly { readonly Source: string; readonly Destination: string }[] | null;
  readonly NetworkSettings?: {
    readonly Networks?: { readonly [name: string]: { readonly IPAddress: string } } | null;
  };
}

export interface ImageDetails {
  readonly Id?: string;
  /** The architecture under its Go name, such as `amd64`. */
  readonly Architecture?: string;
  readonly RepoTags?: readonly string[] | null;
  /** Each entry has the form REPOSITORY@DIGEST. */
  readonly RepoDigests?: readonly string[] | null;
  /** Where the image was pulled from or pushed to. Only newer releases of Docker 29 say this. */
  readonly Identity?: { readonly Pull?: readonly { readonly Repository?: string }[] } | null;
  readonly Config?: {
    readonly Shell?: readonly string[];
    /** The keys are the paths that the image declares with VOLUME. */
    readonly Volumes?: object | null;
    /** The keys have the form `5432/tcp`. */
    readonly ExposedPorts?: object | null;
    /** Durations are nanoseconds. 0 stands for the default. */
    readonly Healthcheck?: {
      readonly Test?: readonly string[];
      readonly Interval?: number;
      readonly Timeout?: number;
      readonly StartPeriod?: number;
      readonly Retries?: number;
    };
  };
}

export interface NetworkDetails {
  readonly Id: string;
  readonly Name: string;
  readonly Labels?: ContainerSummary['Labels'] | null | undefined;
  readonly IPAM?:
    | {
        readonly Config?:
          | readonly {
              readonly Subnet?: string | undefined;
              readonly Gateway?: string | undefined;
            }[]
          | undefined;
      }
    | undefined;
  readonly Options?: { readonly [name: string]: string } | null | undefined;
}

export interface ContainerEvent {
  readonly Action: string;
  /** Only Docker's `kill` events have a signal, which is given as its number. */
  readonly Actor?: { readonly Attributes?: { readonly signal?: string } };
}

export interface PullEvent {
  /** The layer. */
  readonly id?: string;
  readonly status?: string;
  /** In bytes. */
  readonly progressDetail?: { readonly current?: number; readonly total?: number };
  readonly error?: string;
}

export interface ContainerStats {
  /** `total_usage` is in nanoseconds. */
  readonly cpu_stats?: { readonly cpu_usage?: { readonly total_usage?: number } };
  readonly memory_stats?: { readonly usage?: number; readonly stats?: Record<string, number> };
}

export interface EngineVersion {
  readonly KernelVersion: string;
  readonly Components?: readonly { readonly Name: string }[];
}
