import assert from 'node:assert/strict';
import type { PromiseWithChild } from 'node:child_process';
import { setTimeout } from 'node:timers/promises';
import type { LocalCluster } from '../support/local-cluster.js';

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

export async function until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
  const limit = AbortSignal.timeout(120_000);
  while (!(await isDone())) {
    assert.ok(!limit.aborted, `waited in vain for ${what}`);
    await setTimeout(100);
  }
}
