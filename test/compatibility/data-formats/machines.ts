/** An agent and a separate worker, which keep all their files in one folder. */
import assert from 'node:assert/strict';
import { chmodSync, existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { readAccess } from '../../../src/agent/files.ts';
import type * as Sdk from '../../../src/client/index.ts';
import { type CliCall, startCli } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { freePorts } from '../../support/processes.ts';
import { waitFor } from '../../support/wait.ts';
import { writeHandlers } from './machine-story.ts';

export const NODES = ['w1', 'a1'];

/** The file that the story's service writes in one of its volumes. */
export const toTextFile = (folder: string, volume: string): string =>
  join(folder, 'worker/volumes/w1', volume, 'data/text');

/** Starts both processes from a built clone. `env` is for the worker. */
export async function startMachines(
  t: Test,
  { build, folder, env = {} }: { build: string; folder: string; env?: Record<string, string> },
) {
  const main = join(build, 'dist/bin/quorate.js');
  const [port, peerPort] = await freePorts(2);
  const address = `127.0.0.1:${port}`;
  const dataDir = join(folder, 'agent');

  // An agent runs no programs as root, and the other user must be able to reach the volumes.
  const execUser = process.getuid?.() === 0 ? ['--exec-user', 'nobody'] : [];
  chmodSync(folder, 0o755);
  const agent = startCli(
    t,
    [
      ...['agent', '--name', 'a1', '--data-dir', dataDir, '--allow', 'exec', ...execUser],
      ...['--listen', address, '--listen-peer', `127.0.0.1:${peerPort}`],
    ],
    { main },
  );

  const findAccess = () => {
    assert.equal(agent.process.exitCode, null, agent.stderr());
    const access = readAccess(dataDir);
    return access?.address.endsWith(address) && access;
  };
  const { token } = await waitFor('the agent', findAccess, agent.stderr);
  const { QuorateClient }: typeof Sdk = await import(join(build, 'dist/lib/client.js'));
  const client = new QuorateClient({ managers: [`http://${address}`], ...(token && { token }) });
  t.teardown(() => client.close());

  const tokenFile = join(folder, 'worker-token');
  if (!existsSync(tokenFile)) {
    const created = await client.tokens.create({ name: 'workers', role: 'worker' });
    writeFileSync(tokenFile, created.token, { mode: 0o600 });
  }
  const worker = startCli(
    t,
    [
      ...['worker', '--node', 'w1', '--data-dir', join(folder, 'worker')],
      ...['--token-file', tokenFile, '--handlers', writeHandlers(folder), '--allow', 'exec'],
    ],
    { main, managers: [address], env },
  );

  const stop = async (signal: NodeJS.Signals): Promise<void> => {
    for (const { process: child, done } of [worker, agent] satisfies CliCall[]) {
      child.kill(signal);
      await done;
    }
  };
  return { client, dataDir, stop };
}
