/** The recorded results of bench/results/, as far as the pages show them. */
import { readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { packageRoot } from '../support/package-root.js';
import type { Series } from '../support/report.js';
import type { Load } from '../support/step-loads.js';

export const RESULTS_FOLDER = join(packageRoot(), 'bench/results');

export interface Provenance {
  readonly at: string;
  readonly revision: string | null;
  /** The release that was being built at that revision, and the release that it was compared with. */
  readonly release: string;
  readonly baseRelease?: string;
  readonly machine: { readonly cores: number; readonly node: string };
}

type Beside<Peer extends string, Each = Series> = Record<'quorate' | Peer | 'ratio', Each>;
type ByName<Row> = Readonly<Record<string, Row>>;
type Percentiles<Each = Series> = Record<'p50Ms' | 'p99Ms', Each>;
type PayloadRows = { row: string; cells: Series[] }[];
type EmbeddedRow = { figure: string } & Record<'quorate' | 'overBullmq' | 'overBase', Series>;
type HeapBytes = Record<'submitted' | 'charged', number>;
export type SoakFigure = 'residentMiB' | 'heapMiB' | 'heapTotalMiB' | 'buffersMiB';
type DensityCell = Record<'own' | 'overBase', Series>;
export type DensityFigure =
  'restCpuMsPerSecond' | 'restMemoryMiB' | 'restartCpuSeconds' | 'deployCpuSeconds';
type OverloadFigure = 'offered' | 'accepted' | 'completed' | 'elections' | 'nodesLost';

interface Results {
  submit: { results: ByName<ByName<{ rate: Series; quorateOver: Series | null }>> };
  lifecycle: {
    results: ByName<
      Beside<'bullmq'> & Partial<Record<'replicatedRatio' | 'baseRatio', Series | null>>
    >;
  };
  'compare-programs': { ratios: ByName<Series> };
  latency: {
    results: ByName<Beside<'bullmq', Percentiles> & { baseRatio: Percentiles<Series | null> }>;
  };
  /** The cells are: without TLS, with it, the peer, and the two ratios. */
  payloads: { results: PayloadRows; oneManager: PayloadRows };
  'slow-syncs': { results: PayloadRows };
  rabbitmq: { results: PayloadRows };
  'embedded-node20': { rows: EmbeddedRow[] };
  'embedded-node24': { rows: EmbeddedRow[] };
  aged: { rows: ({ figure: string } & Record<'ours' | 'base' | 'ratio', Series>)[] };
  waiting: Results['aged'] & { redisMiB: Series };
  streams: { rows: { figure: string; ours: Series; base: Series | null; ratio: Series | null }[] };
  week: { rows: { figure: string; ours: Series }[] };
  chats: Results['aged'];
  lists: Results['aged'];
  'restart-steps': Results['aged'];
  'restart-plain': Results['aged'];
  'steady-node24': Results['aged'];
  queues: { rows: ({ name: string } & Record<'measured' | 'reference' | 'ratio', Series>)[] };
  workflows: { rows: ({ shape: string; tasks: number } & Beside<'bullmq'>)[] };
  'step-bytes': {
    rows: ({ name: Load } & Record<'quorate' | 'base', { disk: number; calls: number }>)[];
  };
  steps: { rows: ({ managers: number } & Beside<'dbos'>)[] };
  restate: { version: string; rows: ({ name: string } & Beside<'restate'>)[] };
  nomad: { rows: ({ shape: string } & Beside<'nomad'>)[] };
  python: { version: string; rows: Beside<'celery'>[] };
  'python-batches': {
    version: string;
    size: number;
    rows: { model: string; batched: Series; single: Series; ratio: Series }[];
  };
  'volume-backups': Record<'mib' | 'files' | 'restoreSeconds', number> &
    Record<'seconds' | 'pipeSeconds' | 'overPipe', Series> & {
      workerPeak: Record<'idleMiB' | 'backupMiB' | 'restoreMiB', number>;
    };
  failover: { kills: number } & Beside<'etcd'>;
  idle: {
    results: { name: string; managers: number; workers: number; cpuMsPerSecond: number[] }[];
  };
  'health-checks': {
    rows: ({ name: string } & Record<'healthy' | 'cpuMsPerSecond' | 'overBase', Series>)[];
  };
  density: { rows: ({ name: string } & Record<DensityFigure, DensityCell | null>)[] };
  'density-growth': {
    sides: string[];
    real: { containers: number; cpuMsPerSecond: number[] }[];
    virtual: { services: number; cpuMsPerSecond: number[] }[];
  };
  heap: { results: { case: string; own: HeapBytes; base: HeapBytes }[] };
  'payload-backlog': { phases: { name: string; peakMiB: number[] }[] };
  soak: {
    errors: string[];
    states: string;
    history: Record<SoakFigure, number[]>[];
  };
  overload: { curves: { name: string; points: Record<OverloadFigure, number>[] }[] };
  fleet: { rows: [what: string, measured: string, goal: string][] };
  'crowd-flood': { rows: string[][] };
  'crowd-callers': { rows: string[][] };
  'crowd-fleet': { rows: string[][] };
  scheduler: { columns: string[]; rows: string[][] };
}
export type ResultName = keyof Results;
export type Result<Name extends ResultName> = Provenance & Results[Name];

export const readResult = <Name extends ResultName>(name: Name): Result<Name> =>
  JSON.parse(readFileSync(join(RESULTS_FOLDER, `${name}.json`), 'utf8'));

export const listResults = (): string[] =>
  readdirSync(RESULTS_FOLDER)
    .filter((file) => file.endsWith('.json'))
    .map((file) => basename(file, '.json'))
    .sort();

export const isRecorded = (name: ResultName): boolean => listResults().includes(name);

export const shortRevision = ({ revision }: Provenance): string => `${revision}`.slice(0, 8);
