import type { Reply, Task } from './pool.ts';
import { runSeed } from './run.ts';

/** A child process of a campaign. Runs the seeds it receives, one at a time. */
process.on('message', (message) => {
  const { seed, options } = message as Task;
  void runSeed(seed, options).then((result) => {
    const { failure } = result;
    const response: Reply = {
      result: { ...result, failure: null, log: failure === null ? [] : result.log },
      failure:
        failure === null
          ? null
          : { checker: failure.checker, message: failure.message, at: failure.at },
    };
    process.send?.(response);
  });
});
process.on('disconnect', () => process.exit());
