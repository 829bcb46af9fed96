/** Three managers of any build on one core, with their workers on another core. */
import { execFileSync } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { Agent } from 'undici';
import { Remote } from '../../../test/support/processes.ts';
import { limitCpu } from '../cpu-limit.ts';
import { findLongestStallMs, WATCHED } from '../fleet.ts';
import type { FleetCommand } from '../fleet-load.ts';
import { importPackage } from '../package.ts';
import { QuorateProcesses } from '../quorate.ts';

const MANAGER_CORE = 0;
const LOAD_CORE = 1;
const IS_LEADER = '\nquorate_raft_is_leader 1';
export const POLL_MS = 500;

export type CrowdCluster = Awaited<ReturnType<typeof startCluster>>;

function pinToCore(pid: number, core: number): void {
  execFileSync('taskset', ['--all-tasks', '--pid', '--cpu-list', String(core), String(pid)]);
}

/**
 * The cluster runs until this process exits. `fleet.script` is a program like fleet-load.ts,
 * and has the same workers for every build.
 */
export async function startCluster(
  root: string,
  fleet: { readonly script: string; readonly workers: number; readonly slots: number },
) {
  const { QuorateClient } = await importPackage(root, 'client');
  const processes = await QuorateProcesses.start({ root, managers: 3 });
  const managers = [...processes.addresses];
  const pids = [1, 2, 3].map((id) => processes.pid(id));
  for (const pid of pids) pinToCore(pid, MANAGER_CORE);
  pinToCore(process.pid, LOAD_CORE);

  const generator = new Remote<FleetCommand, number>(process.execPath, [
    ...WATCHED,
    '--max-semi-space-size=64',
    fleet.script,
  ]);
  await generator.ask({
    managers,
    token: null,
    name: 'worker',
    workers: fleet.workers,
    slots: fleet.slots,
  });

  const leader = await processes.leader();
  const agent = new Agent({ connections: 1 });
  let living = managers;

  async function scrape(origin: string): Promise<string> {
    const { body } = await agent.request({ origin, method: 'GET', path: '/metrics' });
    return body.text();
  }

  /** Reads the highest value of each metric among the given managers. */
  async function read(addresses = living) {
    const pages = await Promise.all(addresses.map(scrape));
    const highest = (name: string): number =>
      Math.max(
        ...pages.map((page) => Number.parseFloat(page.split(`\nquorate_${name} `)[1] ?? '0')),
      );
    return {
      at: performance.now(),
      leaderAddress: addresses[pages.findIndex((page) => page.includes(IS_LEADER))],
      completed: highest('tasks{state="succeeded"}'),
      connected: highest('nodes_connected'),
      lost: highest('nodes_lost_total'),
    };
  }

  return {
    leaderAddress: leader.address,
    followerAddress: managers.find((address) => address !== leader.address) as string,
    read,
    createClient: (requestTimeout: string) => new QuorateClient({ managers, requestTimeout }),
    longestStallMs: () => findLongestStallMs([generator]),

    limitCpu(cores: number): void {
      for (const pid of pids) limitCpu(pid, cores);
    },

    limitLeaderCpu(cores: number): void {
      limitCpu(pids[managers.indexOf(leader.address)] as number, cores);
    },

    /** Lets V8 compile the hot paths. */
    async warmUp(tasks: number): Promise<void> {
      while ((await read()).completed < tasks) await sleep(POLL_MS);
    },

    /**
     * Resolves with the completed tasks per second. Only the followers are asked, because a flooded
     * leader can take minutes to answer a scrape.
     */
    async measureRate(ms: number): Promise<number> {
      const followers = living.filter((address) => address !== leader.address);
      const first = await read(followers);
      await sleep(ms);
      const last = await read(followers);
      return (1000 * (last.completed - first.completed)) / (last.at - first.at);
    },

    /**
     * Resolves with the last metrics before the kill. The metrics also say who leads, because an
     * overloaded manager may not accept the new connection that a probe would need.
     */
    async killLeader() {
      let before = await read();
      while (before.leaderAddress === undefined) {
        await sleep(POLL_MS);
        before = await read();
      }

      const { leaderAddress } = before;
      living = living.filter((address) => address !== leaderAddress);
      await processes.kill(managers.indexOf(leaderAddress) + 1);
      return before;
    },
  };
}
