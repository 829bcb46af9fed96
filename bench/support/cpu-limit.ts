/** Holds processes to a share of a core, with the cpu controller of cgroup v1 or v2. Needs root. */
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

const V1_ROOT = '/sys/fs/cgroup/cpu';
const V2_ROOT = '/sys/fs/cgroup';
/** The default of the kernel, Docker and Kubernetes. */
const PERIOD_US = 100_000;

const isV1 = existsSync(join(V1_ROOT, 'cpu.cfs_quota_us'));
const groups: string[] = [];

/** Moves the process into a cgroup of its own, which is removed when the bench ends. */
export function limitCpu(pid: number, cores: number): void {
  if (!(cores >= 0.01)) throw new Error('--manager-cpu: expected a number of cores, such as 0.25');
  const group = join(isV1 ? V1_ROOT : V2_ROOT, `quorate-bench-${pid}`);
  const quotaUs = Math.round(cores * PERIOD_US);
  // The highest weight, so that the process gets its share beside the load generators.
  const files = isV1
    ? { 'cpu.cfs_period_us': PERIOD_US, 'cpu.cfs_quota_us': quotaUs, 'cpu.shares': 102_400 }
    : { 'cpu.max': `${quotaUs} ${PERIOD_US}`, 'cpu.weight': 10_000 };
  try {
    mkdirSync(group);
    if (groups.push(group) === 1) process.on('exit', removeGroups);
    for (const [name, value] of Object.entries({ ...files, 'cgroup.procs': pid }))
      writeFileSync(join(group, name), String(value));
  } catch (error) {
    throw new Error(
      `--manager-cpu needs root and the cpu controller of cgroups: ${(error as Error).message}`,
    );
  }
}

/** Runs after processes.ts has killed the members, which take a moment to end. */
function removeGroups(): void {
  const deadline = performance.now() + 10_000;
  for (const group of groups) {
    const threads = join(group, isV1 ? 'tasks' : 'cgroup.threads');
    while (readFileSync(threads, 'utf8') !== '' && performance.now() < deadline)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
    rmdirSync(group);
  }
}
