/** A sweep on three managers and three workers, through a killed leader and a stopped node. */
import { hash } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(600_000);

const LINES = Array.from({ length: 40 }, (_, index) => `line ${index}`);
/** The second half of the elements waits until the test has created the file `$1`. */
const SCRIPT = `while [ $QUORATE_ARRAY_INDEX -ge 20 ] && [ ! -e "$1" ]; do sleep 0.2; done
mkdir out; echo "$QUORATE_ARRAY_INPUT" > out/line.csv; head -c 300000 /dev/urandom > out/data.csv
sha256sum out/data.csv`;

t.test('every checksum comes back', async (t) => {
  const workers = ['w1', 'w2', 'w3'];
  const cluster = await TestCluster.start(t, { workers, workerArgs: ['--slots', '2'] });
  const [job, outside] = [temporary(t), temporary(t)];
  const [params, gate] = [join(job, 'params.txt'), join(outside, 'gate')];
  writeFileSync(params, `${LINES.join('\r\n')}\n\n`);
  writeFileSync(join(job, 'simulate.sh'), SCRIPT);

  const listElements = (name: string): string[] =>
    readdirSync(join(outside, name)).filter((entry) => !entry.startsWith('.'));
  const isComplete = (name: string): boolean =>
    LINES.every((line, index) => {
      const read = (path: string): Buffer => readFileSync(join(outside, name, `${index}`, path));
      const hasChecksum = `${read('stdout')}`.startsWith(
        hash('sha256', read('files/out/data.csv')),
      );
      return hasChecksum && `${read('files/out/line.csv')}` === `${line}\n`;
    });

  const run = cluster.startCli(
    ...['run', '--id', 'sweep', '--send', job, '--each-line', params, '--collect', 'out/*.csv'],
    ...['--output-dir', join(outside, 'first'), '--', 'sh', 'simulate.sh', gate],
  );
  await waitFor('the submit', () => run.stderr().includes('submitted'), run.stderr);
  await waitFor('the first elements', () => listElements('first').length > 0, run.stderr);
  await cluster.killLeader();
  writeFileSync(gate, '');
  t.match(await run.done, { code: 0 });
  t.ok(isComplete('first'));

  const members = await cluster.client.workflows.listTasks('sweep');
  const stopped = members[0]?.nodeId as string;
  const onOtherNodes = members.filter(({ nodeId }) => nodeId !== stopped).length;
  const wait = () => cluster.cli('wait', 'sweep', '--output-dir', join(outside, 'second'));

  await cluster.local.stopOne(cluster.local.workers.get(stopped) as Child);
  t.match(await wait(), { code: 74, stderr: new RegExp(`from node ${stopped}.*: sweep:0\\b`) });
  t.equal(listElements('second').length, onOtherNodes);

  await cluster.local.startWorker(stopped).ready;
  t.match(await wait(), { code: 0 });
  t.ok(isComplete('second'));
});
