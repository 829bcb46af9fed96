import type { PromiseWithChild } from 'node:child_process';
import type { LocalCluster } from '../../support/local-cluster.js';
import { createWait } from '../../support/wait.js';

/** An application that has installed the packed file. */
export interface Project {
  readonly folder: string;
  /** A folder with no node_modules above it. */
  readonly outside: string;
  readonly cluster: LocalCluster;
  /** Runs `env COMMAND` in the folder. Rejects unless it exits with 0. */
  readonly run: (command: string) => PromiseWithChild<{ stdout: string }>;
}

export const TSC = 'tsc --strict --target es2022 --types node';
export const NEST_TSC = `${TSC} --skipLibCheck --module commonjs --experimentalDecorators --emitDecoratorMetadata`;

export const until = createWait({ withinMs: 120_000, everyMs: 100 });
