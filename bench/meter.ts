/**
 * What it costs to measure a running container: from its control group, as a worker does, and
 * through the engine's statistics. The CPU time is that of this process and of the engine. This
 * needs root and dockerd, or Podman with TEST_ENGINE=podman.
 * `node bench/meter.ts [--containers 20] [--rounds 5]`
 */
import { readdirSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { tryReadFile } from '../src/shared/try-read.ts';
import { DockerClient } from '../src/worker/executors/docker/client.ts';
import { ContainerMeter } from '../src/worker/executors/docker/container-meter.ts';
import { IMAGE, PrivateEngine } from '../test/support/containers/private-engine.ts';
import { treeCpuMs } from '../test/support/cpu-time.ts';
import { printTable, series, spread } from '../test/support/report.ts';
import { takeTurns } from '../test/support/turns.ts';

const { values } = parseArgs({
  options: {
    containers: { type: 'string', default: '20' },
    rounds: { type: 'string', default: '5' },
  },
});

const engine = await PrivateEngine.start();
const docker = new DockerClient(engine.socket);
const ids = Array.from({ length: Number(values.containers) }, () =>
  engine.docker('run', '--detach', '--network', 'none', IMAGE, 'sleep', '3600'),
);

/** The engine has its own pids, so the meter is told the real pid, which a worker beside it sees. */
function createMeter(id: string): ContainerMeter {
  const isInside = (pid: string) => tryReadFile(`/proc/${pid}/cgroup`)?.includes(id);
  const Pid = Number(readdirSync('/proc').find(isInside));
  const inspect = async () => {
    const inspected = await docker.containers.inspect(id);
    return { ...inspected, State: { ...inspected.State, Pid } };
  };
  const measure = () => Promise.reject(new Error('the control group cannot be read'));
  return new ContainerMeter({ inspect, measure }, id);
}

const meters = ids.map(createMeter);
const sides = [
  { name: 'control groups', measureAll: () => meters.map((meter) => meter.measure()) },
  { name: 'the engine', measureAll: () => ids.map((id) => docker.containers.measure(id)) },
].map((side) => ({ ...side, ms: [] as number[], cpuMs: [] as number[] }));

try {
  for (const { side, round } of takeTurns(sides, Number(values.rounds), 1)) {
    const [cpuBefore, began] = [treeCpuMs(process.pid), performance.now()];
    await Promise.all(side.measureAll());
    if (round < 1) continue;
    side.ms.push(performance.now() - began);
    side.cpuMs.push(treeCpuMs(process.pid) - cpuBefore);
  }
} finally {
  docker.close();
  engine.close();
}

printTable(
  `One measurement of ${ids.length} containers`,
  ['', 'ms', 'ms of CPU time'],
  sides.map(({ name, ms, cpuMs }) => [name, spread(series(ms)), spread(series(cpuMs))]),
);
