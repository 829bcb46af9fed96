import { createHash } from 'node:crypto';
import { faults, TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(0);
const TASKS = 300;

/** Other tests cover clusters of one and three managers. */
const managers = 5;

t.test(`a cluster of ${managers} does real work`, async (t) => {
  const cluster = await TestCluster.start(t, { managers });
  const texts = Array.from({ length: TASKS }, (_, index) => `text ${index} of ${managers}`);
  const results = await cluster.client.submitMany(
    texts.map((text, index) => ({
      id: `t-${index}`,
      run: { type: 'handler', name: 'digest', input: { text } },
    })),
  );

  // The verdict will check that each acknowledged task has returned its expected digest once.
  for (const [index, { id, error }] of results.entries()) {
    if (error === null) cluster.acknowledged.add(id);
    cluster.expected.set(
      id,
      createHash('sha256')
        .update(texts[index] as string)
        .digest('hex'),
    );
  }
  t.equal(cluster.acknowledged.size, TASKS);

  await cluster.settle();
  const verdict = await cluster.verdict();
  t.strictSame(faults(verdict), {});
  t.equal(verdict.completedOnce, TASKS);

  const status = await cluster.cli('status', '--json');
  t.equal(status.code, 0, status.stderr);
  const output = JSON.parse(status.stdout) as {
    cluster: { managers: unknown[]; tasks: { succeeded: number } };
    managers: { view: { role: string } | null }[];
  };
  t.equal(output.managers.length, managers);
  t.equal(
    output.managers.filter(({ view }) => view?.role === 'leader').length,
    1,
    'one of them leads',
  );
  t.equal(output.cluster.tasks.succeeded, TASKS);

  t.strictSame(await cluster.stop(), [], 'every process ended cleanly');
  t.strictSame(cluster.leftBehind(), []);
});
