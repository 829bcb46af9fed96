/**
 * One manager with TLS and a small share of a core is paused, while each of some clients submits a
 * task a second. Prints the submits that succeed in each period. Exits with 1 if the manager
 * has not recovered by the last period. It needs root, for a cgroup.
 * `node bench/checks/stall.ts [--base FOLDER] [--cpu 0.05] [--clients 12] [--periods 6]`
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { LocalCluster } from '../../test/support/local-cluster.ts';
import { printTable } from '../../test/support/report.ts';
import { limitCpu } from '../support/cpu-limit.ts';
import { findCommand, importPackage } from '../support/package.ts';
import { requireAtLeast } from '../support/verdict.ts';

const PERIOD_MS = 5000;
const PAUSE_MS = 5000;
const TASK = { run: { type: 'handler', name: 'nobody' } } as const;

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    cpu: { type: 'string', default: '0.05' },
    clients: { type: 'string', default: '12' },
    periods: { type: 'string', default: '6' },
  },
});

async function measure(managerBuild: string, clientBuild: string): Promise<string[]> {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-stall-'));
  const mainOf = () => findCommand(managerBuild);
  const cluster = await LocalCluster.start({ managers: 1, workers: [], directory, mainOf });
  const sdk = await importPackage(clientBuild, 'client');
  const clients = Array.from(
    { length: Number(values.clients) },
    () => new sdk.QuorateClient({ managers: cluster.addresses, ...cluster.credentials }),
  );

  const pid = cluster.pids[0] as number;
  for (const client of clients) await client.submit(TASK);
  limitCpu(pid, Number(values.cpu));

  let succeeded = 0;
  const load = setInterval(() => {
    for (const client of clients)
      client.submit(TASK).then(
        () => succeeded++,
        () => {},
      );
  }, 1000);

  const count = async (): Promise<number> => {
    succeeded = 0;
    await sleep(PERIOD_MS);
    return succeeded;
  };

  await count();
  const before = await count();
  process.kill(pid, 'SIGSTOP');
  await sleep(PAUSE_MS);
  process.kill(pid, 'SIGCONT');
  const after: number[] = [];
  while (after.length < Number(values.periods)) after.push(await count());

  clearInterval(load);
  await Promise.all(clients.map((client) => client.close()));
  for (const manager of cluster.managers.values()) await cluster.kill(manager);
  await cluster.close();
  rmSync(directory, { recursive: true, force: true });

  if (managerBuild === '.' && clientBuild === '.') {
    const offered = (clients.length * PERIOD_MS) / 1000;
    requireAtLeast('submits in the last period', after.at(-1), offered / 2);
  }
  return [managerBuild, clientBuild, String(before), after.join(' ')];
}

const { base } = values;
// The managers have their own shares of the CPU, so they can run side by side.
const runs = [measure('.', '.'), ...(base ? [measure('.', base), measure(base, base)] : [])];
printTable(
  'Submits in 5 s',
  ['manager', 'clients', 'before', 'after the pause'],
  await Promise.all(runs),
);
