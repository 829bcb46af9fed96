/** The recorded results of bench/results/, as far as bench/README.md shows them. */
import { readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { packageRoot } from '../support/package-root.ts';
import type { Series } from '../support/report.ts';

const RESULTS_FOLDER = join(packageRoot(), 'bench/results');

export interface Provenance {
  readonly revision: string | null;
  readonly release: string;
  readonly command: string;
  /** The load that each side had before a rate was measured. */
  readonly warmSeconds?: number;
  /** The versions of the other systems, by their names. */
  readonly versions?: Readonly<Record<string, string>>;
  readonly machine: {
    readonly cores: number;
    readonly cpu: string;
    readonly node: string;
    readonly memoryGiB: number;
    /** The median time that the disk takes to sync an append of 4 KiB. */
    readonly syncMs: number;
  };
}

type Beside<Peer extends string, Each = Series> = Record<'quorate' | Peer | 'ratio', Each>;
type ByName<Row> = Readonly<Record<string, Row>>;
/** The first cells are: without TLS, with TLS, the peer, and their two ratios over the peer. */
type PayloadRows = { results: { row: string; cells: Series[] }[] };
type OwnRows = { rows: { figure: string; ours: Series }[] };

interface Results {
  lifecycle: { results: ByName<Beside<'bullmq'>> };
  latency: { results: ByName<Beside<'bullmq', Record<'p50Ms' | 'p99Ms', Series>>> };
  payloads: PayloadRows;
  'slow-syncs': PayloadRows;
  rabbitmq: PayloadRows;
  embedded: { rows: { figure: string; quorate: Series; overBullmq: Series }[] };
  workflows: { rows: ({ shape: string } & Beside<'bullmq'>)[] };
  width: {
    managers: string;
    rows: ({ title: string } & Record<'ms' | 'yardstickMs' | 'overYardstick', Series>)[];
  };
  queues: { rows: ({ name: string } & Record<'measured' | 'reference' | 'ratio', Series>)[] };
  steps: { rows: ({ managers: number } & Beside<'dbos'>)[] };
  restate: { rows: ({ name: string } & Beside<'restate'>)[] };
  nomad: { rows: ({ shape: string } & Beside<'nomad'>)[] };
  python: { rows: Beside<'celery'>[] };
  failover: Beside<'etcd'>;
  idle: {
    results: { name: string; managers: number; cpuMsPerSecond: number[]; memoryMiB: number[] }[];
  };
  waiting: OwnRows;
  restart: OwnRows;
}
export type ResultName = keyof Results;

export const readResult = <Name extends ResultName>(name: Name): Provenance & Results[Name] =>
  JSON.parse(readFileSync(join(RESULTS_FOLDER, `${name}.json`), 'utf8'));

export const listResults = (): ResultName[] =>
  readdirSync(RESULTS_FOLDER)
    .map((file) => basename(file, '.json') as ResultName)
    .sort();
