import { nameChunk } from '../../../src/build/chunk-names.ts';
import { packageVersion } from '../../../src/shared/package.ts';
import { parseStack } from '../../../src/shared/v8-stack.ts';
import t from '../../support/exact-tap.ts';

const isUserFile = (file: string): boolean | undefined =>
  parseStack(`Error: no\n    at run (${file}:1:2)`)[0]?.isUser;

t.test("Quorate's own frames do not count as the user's, wherever it is installed", async (t) => {
  const chunk = nameChunk('worker-thread2', packageVersion());
  for (const file of [
    `/opt/quorate/dist/lib/${chunk}`,
    `C:\\quorate\\dist\\lib\\${chunk}`,
    '/opt/quorate/dist/bin/quorate.js',
    '/app/node_modules/quorate-cluster/dist/lib/testing.cjs',
    'quorate/handler-thread.js',
    import.meta.resolve('../../../src/worker/executors/handler/attempt.ts'),
    'node:internal/process/task_queues',
  ])
    t.equal(isUserFile(file), false, file);
});

t.test(
  "an application's files count as the user's, even if their paths resemble ours",
  async (t) => {
    for (const file of [
      '/app/dist/lib/worker.cjs',
      '/app/dist/lib/jobs-ABCD2345.js',
      '/app/dist/src/worker/jobs.js',
      '/app/src/worker/jobs.ts',
      '/app/quorate/jobs.js',
    ])
      t.equal(isUserFile(file), true, file);
  },
);
