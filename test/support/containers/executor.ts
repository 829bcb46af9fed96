import { systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import {
  ContainerExecutor,
  type ContainerExecutorOptions,
} from '../../../src/worker/executors/docker/executor.ts';
import { ALLOW_ALL } from '../../../src/worker/executors/docker/policy.ts';

/** The executor of one start of a worker that allows everything. The caller opens and closes it. */
export const createExecutor = (
  socket: string,
  worker: { readonly key: string; readonly start: string },
  onAdopted: ContainerExecutorOptions['onAdopted'] = () => {},
  clock = systemClock,
): ContainerExecutor =>
  new ContainerExecutor({
    socket,
    policy: ALLOW_ALL,
    imageRetentionMs: 0,
    limits: { maxMemoryMiB: 64, maxProcesses: 64 },
    hasGpus: () => false,
    worker: { ...worker, isStored: true, hostsDir: null, nodeId: 'n', cluster: null },
    isNeeded: () => true,
    onAdopted,
    onChange() {},
    clock,
    logger: silentLogger,
  });
