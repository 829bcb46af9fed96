/** The versions of the other systems, which each result records. */
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { tryReadFile } from '../../src/shared/try-read.ts';
import { packageRoot } from '../../test/support/package-root.ts';
import { findPostgres } from '../../test/support/postgres.ts';

function ofPackage(name: string): string | undefined {
  const text = tryReadFile(join(packageRoot(), 'bench/peers/node_modules', name, 'package.json'));
  return text === null ? undefined : JSON.parse(text).version;
}

export function readProgramVersion(
  program: string,
  argument = '--version',
  env = process.env,
): string | undefined {
  const { stdout } = spawnSync(program, [argument], { encoding: 'utf8', env });
  return stdout?.match(/\d+(\.\d+)+/)?.[0];
}

const READERS = {
  BullMQ: () => ofPackage('bullmq'),
  DBOS: () => ofPackage('@dbos-inc/dbos-sdk'),
  'pg-boss': () => ofPackage('pg-boss'),
  etcd: () => readProgramVersion('etcd'),
  Nomad: () => readProgramVersion('nomad'),
  PostgreSQL: () => readProgramVersion(join(findPostgres() ?? '', 'postgres')),
  Redis: () => readProgramVersion('redis-server'),
} satisfies Record<string, () => string | undefined>;

/** A system that is not installed has no version. */
export const readVersions = (
  ...names: (keyof typeof READERS)[]
): Record<string, string | undefined> =>
  Object.fromEntries(names.map((name) => [name, READERS[name]()]));
