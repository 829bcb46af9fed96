import type { HandlerContext } from '../../../src/worker/index.ts';
import type { Test } from '../../support/exact-tap.ts';
import { TimelineCluster } from './cluster.ts';

/** Returns the body of a test that plays a story on a new cluster. */
export function story(
  play: (t: Test, cluster: TimelineCluster) => Promise<void>,
): (t: Test) => Promise<void> {
  return (t) => new TimelineCluster().run((cluster) => play(t, cluster));
}

/** Starts a worker with the handlers `echo`, `fail` and `hang`, and returns the inputs of their runs. */
export async function startRecorder(cluster: TimelineCluster, nodeId = 'w1'): Promise<unknown[]> {
  const inputs: unknown[] = [];
  const handlers = {
    echo(input: unknown) {
      inputs.push(input);
      return input;
    },
    fail(input: unknown) {
      inputs.push(input);
      throw new Error('it failed');
    },
    hang(input: unknown, { signal }: HandlerContext) {
      inputs.push(input);
      return new Promise((_, reject) =>
        signal.addEventListener('abort', () => reject(signal.reason)),
      );
    },
  };
  await cluster.startWorker(handlers, nodeId);
  return inputs;
}
