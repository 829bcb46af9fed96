/**
 * stable-names.txt lists what we have promised to keep. `make docs` adds new names to that file, but
 * never removes a name, so this test fails until somebody has removed a lost name by hand.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { checkFile } from '../../docs/generated.ts';
import { listStableNames, type Name } from '../../lint/stable-names.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const FILE = 'stable-names.txt';
const HEADER = `# The names that docs/stability.md promises. \`make docs\` adds new names, and never removes a name.
# Remove a name by hand, and only if the changelog gives the step for the programs that use it.
`;

function parse(text: string): Name[] {
  const lines = text.split('\n').filter((line) => /^\w/.test(line));
  return lines.flatMap((line) => {
    const [owner = '', names = ''] = line.split(': ');
    return (names.match(/\S+/g) ?? []).map((name): Name => [owner, name]);
  });
}

function format(names: readonly Name[]): string {
  const byOwner = new Map<string, Set<string>>();
  for (const [owner, name] of names)
    byOwner.set(owner, (byOwner.get(owner) ?? new Set()).add(name));

  const lines = [...byOwner].map(([owner, own]) => `${owner}: ${[...own].sort().join(' ')}\n`);
  return `${HEADER}\n${lines.sort().join('')}`;
}

const toText = (name: Name): string => name.join(': ');

t.test('the stable names', async (t) => {
  const names = await listStableNames(t.testdir());
  const current = new Set(names.map(toText));
  const promised = parse(readFileSync(join(packageRoot(), FILE), 'utf8'));

  const lost = promised.map(toText).filter((name) => !current.has(name));
  t.strictSame(lost, [], `no stable name has disappeared (if one must go, remove it from ${FILE})`);
  checkFile(t, FILE, format([...promised, ...names]));

  for (const name of [
    'python QuorateClient: run.wait_timeout',
    'python QuorateClient: __init__.token',
    'python quorate: batched.size',
  ])
    t.ok(current.has(name), `the parameter ${name} is promised`);

  for (const name of [
    'type WorkerOptions: executors',
    'type QuorateClient: scanTasks',
    'type TaskView: evicted',
    'type TaskView: revocation',
    'type TaskView: canChange',
    'type ScheduleView: canChange',
    'type WorkflowView: canChange',
    'schema TaskView: rejections',
    'module worker: Executor',
    'module client: Clock',
    'module client: SecretsApi',
    'type WorkerOptions: dockerHost',
    'command quorate: secrets',
    'command quorate run: --mount',
    'route POST /v1/nodes: registerNode',
    'codes of the API: storageLocked',
    'python Context: __init__.attempt',
    'python QuorateClient: save_files',
    'command quorate run: --send',
  ])
    t.notOk(current.has(name), `${name} is internal, or a preview`);
});
