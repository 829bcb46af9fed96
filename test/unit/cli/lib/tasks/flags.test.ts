/** Mistakes in a task's flags, and a token without the required role, are reported early. */

import { buildTaskRequest } from '../../../../../src/cli/lib/tasks/flags.ts';
import { ANONYMOUS, permissionDenied } from '../../../../../src/manager/shared/roles.ts';
import t from '../../../../support/exact-tap.ts';

t.test('--mount takes two absolute paths', async (t) => {
  const mounts = (text: string): unknown =>
    buildTaskRequest({ image: 'a', mount: [text] }, [], () => 'id').run;

  t.match(mounts('/data:/in:ro'), { mounts: [{ source: '/data', target: '/in', readOnly: true }] });
  for (const text of ['data:/in', '/data:in'])
    t.throws(() => mounts(text), {
      message: `--mount ${text}: expected two absolute paths, such as /data:/data`,
    });
  t.throws(() => mounts('/data'), { message: /expected SOURCE:TARGET/ });
});

t.test('a submit with a read-only token reports which role programs need', async (t) => {
  const reader = { ...ANONYMOUS, name: 'r', role: 'read' as const };
  t.match(
    permissionDenied(reader, 'submit').message,
    /this needs submit \(execute for programs and containers\)/,
  );
  t.notMatch(permissionDenied(reader, 'admin').message, /execute/);
});

t.test('flags set the entry point, /dev/shm and the pull timeout of a container', async (t) => {
  const toRun = (flags: object) => buildTaskRequest({ image: 'a', ...flags }, [], () => 'id').run;

  t.match(toRun({ shmSize: '1GiB', pullTimeout: '1m' }), { shmSizeMiB: 1024, pullTimeout: 60_000 });
  for (const [text, entrypoint] of Object.entries({ '': [], sh: ['sh'], '["a","b"]': ['a', 'b'] }))
    t.same(toRun({ entrypoint: text }), { type: 'container', image: 'a', entrypoint });
  t.throws(() => toRun({ image: undefined, entrypoint: 'sh' }), /is for containers/);
});
