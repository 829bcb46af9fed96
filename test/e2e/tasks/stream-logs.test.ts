/** What `quorate logs` prints for a handler that emits, on a real worker. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(300_000);

/** The first attempt emits half a text, and fails as soon as the file exists. */
const HANDLERS = `import { existsSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
export default {
  async answer(file, { emit, attempt }) {
    if (attempt > 1) return ['It was', ' lost', { done: true }].forEach(emit);
    emit('Your parcel is');
    while (!existsSync(file)) await setTimeout(20);
    throw new Error('cut off');
  },
};`;

t.test('logs points to --stream, which prints the chunks of a handler in a thread', async (t) => {
  const folder = temporary(t);
  const [module, gate] = [join(folder, 'handlers.mjs'), join(folder, 'gate')];
  writeFileSync(module, HANDLERS);
  const cluster = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--handlers', module, '--threads', '1'],
  });
  await cluster.client.submit({ id: 'a', run: { type: 'handler', name: 'answer', input: gate } });
  const advice = "'quorate logs --stream a' shows the chunks that it has emitted";

  const following = cluster.startCli('logs', '--stream', '--follow', 'a');
  await waitFor('the first chunk', () => following.stdout() !== '');
  t.equal((await cluster.cli('logs', 'a')).stderr, `a has no output (running); ${advice}\n`);

  writeFileSync(gate, '');
  t.match(await following.done, {
    stdout: 'Your parcel is\nIt was lost\n{"done":true}\n',
    stderr: 'a: the handler has started again: ignore the chunks above\na: succeeded\n',
  });
  t.equal((await cluster.cli('logs', 'a')).stderr, `a has no output (succeeded); ${advice}\n`);
});
