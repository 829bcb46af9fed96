import type { PromiseWithChild } from 'node:child_process';
import type { LocalCluster } from '../../support/local-cluster.ts';
import { createWait } from '../../support/wait.ts';

/** An application that has installed the packed file. */
export interface Project {
  readonly folder: string;
  /** A folder with no node_modules above it. */
  readonly outside: string;
  readonly cluster: LocalCluster;
  /** Runs `env COMMAND` in the folder. Rejects unless it exits with 0. */
  readonly run: (command: string) => PromiseWithChild<{ stdout: string }>;
}

/** The latest TypeScript, which also checks Quorate. It must not read Quorate's tsconfig.json. */
export const TSC =
  '$ROOT/node_modules/.bin/tsc --ignoreConfig --strict --target es2025 --types node';
/**
 * The tools have TypeScript 5, because openapi-typescript needs its JavaScript API. With `--module
 * commonjs` that release ignores a package's `exports`, so it finds Quorate's types in another way.
 */
export const TSC_5 = 'tsc --strict --target es2024 --types node';
export const NEST_TSC = `${TSC} --skipLibCheck --module commonjs --experimentalDecorators --emitDecoratorMetadata`;

export const until = createWait({ withinMs: 120_000, everyMs: 100 });
