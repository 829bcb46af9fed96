/** Runs the YAML files that the guides print without a shell block, against `quorate dev`. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { BLOCKS, Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(600_000);

t.test('on the cluster of quorate dev', async (t) => {
  const port = await freePort(new Set(), null);
  const terminal = new Terminal(t, { QUORATE_MANAGERS: `127.0.0.1:${port}` });
  const save = (name: string, title: string): void =>
    writeFileSync(
      join(terminal.home, name),
      BLOCKS.find(({ heading }) => heading === title)?.text ?? '',
    );
  await terminal.run(`quorate dev --managers 1 --port ${port}`);

  await t.test('the first service of services.md responds on both instances', async (t) => {
    save('web.yaml', 'Services');
    await terminal.run('quorate apply web.yaml');

    const instances = (await terminal.run('quorate services web')).match(/127\.0\.0\.1:\d+/g) ?? [];
    const responses = instances.map(async (address) => (await fetch(`http://${address}`)).text());
    t.same(await Promise.all(responses), ['hello', 'hello']);
  });

  await t.test('the branches of workflows.md use the origin only without the mirror', async (t) => {
    save('branches.yaml', 'Conditional branches and optional tasks');
    terminal.addProgram('make', 'echo made "${1:-all}"');

    async function runWith(source: string): Promise<string[]> {
      const script = `#!/bin/sh\n[ $1 = ${source} ] && echo fetched from $1\n`;
      writeFileSync(join(terminal.home, 'fetch.sh'), script, { mode: 0o755 });
      const output = await terminal.run('quorate run --file branches.yaml');
      return (output.match(/(fetched|made) .*/g) ?? []).sort();
    }

    for (const source of ['mirror', 'origin'])
      t.same(await runWith(source), [`fetched from ${source}`, 'made all', 'made clean']);
  });
});
