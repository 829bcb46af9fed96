import { isWindows } from '../../../../system/platform.ts';
import { locateModule } from '../../../shared/package.ts';

/** The node of the demo that pretends to have a full disk. */
export const BROKEN_NODE = 'worker-7d9f8c6b5-x2k4p';

/** More flags for each manager. They bound the history, and halve the heartbeats of managers. */
export const DEMO_MANAGER_ARGS = [
  ...['--task-retention', '2h', '--event-retention', '1d,32MiB'],
  ...['--tick', '100ms'],
];

/** A made-up GPU id, unique per process, because a worker claims its devices machine-wide. */
const GPU = `demo${process.pid}`;

/** The workers by node id, each with its flags. */
export const DEMO_WORKERS: ReadonlyMap<string, readonly string[]> = new Map([
  worker('worker-7d9f8c6b5-b8wzn', 'a'),
  worker('worker-7d9f8c6b5-m5tqd', 'b'),
  worker(BROKEN_NODE, 'a'),
  worker('worker-gpu-59c4d7f88-h7rvl', 'b', '--device', `gpu=${GPU}-0,${GPU}-1`),
]);

function worker(node: string, zone: string, ...more: string[]): [string, string[]] {
  const handlers = locateModule(
    `src/cli/lib/demo/${node === BROKEN_NODE ? 'broken' : 'healthy'}-worker.ts`,
  );
  return [
    node,
    [
      ...['--handlers', handlers, '--allow', isWindows ? 'handlers' : 'exec'],
      ...['--cpu', '4', '--memory', '8GiB', '--slots', '10'],
      ...['--label', `zone=eu-west-1${zone}`, '--label', 'pool=general'],
      ...more,
    ],
  ];
}
