/** A task that gets a folder and hands a copy of it back, and a copy of a finished task. */
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, rmSync } from 'node:fs';
import type { Group } from '../group.ts';
import { type Measure, type Row, repeat, yardstick } from '../rows.ts';

const COPY = ['cp', '-r', 'in', 'out'];
const RUN = { type: 'exec' as const, argv: COPY, collect: ['out'] };

export const files: Group = async ({ site, scaled }) => {
  const { client, sdk } = site;
  await site.serveWorker('programs', '--allow', 'exec');

  function listRoundTrips(count: number): Row[] {
    const folder = site.newName('job');
    const cwd = site.path(folder);
    mkdirSync(`${cwd}/in`, { recursive: true });
    for (let at = 0; at < count; at++) site.writeFile(`${folder}/in/${at}`, `${at}\n`.repeat(200));

    const results = site.path('results');
    const roundTrip =
      (below: string, call: () => Promise<unknown>): Measure =>
      async (time) => {
        await time(call);
        assert.equal(readdirSync(`${results}/${below}`).length, count);
        rmSync(results, { recursive: true });
      };

    const withSdk = async (): Promise<void> => {
      const { id } = await client.submit({ run: RUN, archive: await sdk.packFiles('.', { cwd }) });
      await client.waitFor(id);
      await client.saveFiles(id, results);
    };
    const inPython = [
      `[task] = client.submit_many([{"run": ${JSON.stringify(RUN)}, "archive": pack_files(".")}])`,
      'client.wait_for(task.id)',
      `client.save_files(task.id, ${JSON.stringify(results)})`,
    ].join('\n');
    const withPython = () => site.python(inPython, `import os; os.chdir(${JSON.stringify(cwd)})`);
    const flags = ['--send', '.', '--collect', 'out', '--output-dir', results];
    const withCommand = () => site.cli(['run', ...flags, '--', ...COPY], { cwd });

    const pipe = `mkdir results && tar -czC ${folder} in | tar -xzC results`;
    const tar = yardstick(
      'tar, one way',
      roundTrip('in', () => site.shell(pipe)),
    );
    const title = `send and collect ${count} files`;
    return [
      [`${title}, SDK`, roundTrip('out', withSdk), tar],
      [`${title}, Python`, roundTrip('out', withPython), tar],
      [`${title}, command`, roundTrip('0/files/out', withCommand), tar],
    ];
  }

  await site.startWorker({ count: (rows: unknown[]) => rows.length });
  async function listReruns(size: number): Promise<Row[]> {
    const submit = () => client.submit('count', Array(size).fill('a row'));
    const { id } = await client.waitFor((await submit()).id);
    const anew = yardstick('a new submit', repeat(20, submit));
    const title = `rerun a task with ${size} rows`;
    return [
      [`${title}, SDK`, repeat(20, () => client.rerun(id)), anew],
      [`${title}, command`, repeat(3, () => site.cli(['rerun', id])), anew],
    ];
  }

  return [
    ...[20, scaled(2000)].flatMap(listRoundTrips),
    ...(await listReruns(1)),
    ...(await listReruns(scaled(20_000))),
  ];
};
