/**
 * `make check ONLY=refusals` runs the tests in test/integration/cluster/refusals on instrumented
 * commands, and names each gap. This is what to add for each message:
 *
 * - `no test is refused here`: a command that gets this refusal.
 * - `no test is refused because this is true` (or `false`): a command that gets the refusal through
 *   this operand.
 * - `no test makes this false` (or `true`): a command that passes this operand.
 *
 * A refusal counts only within these methods of `Story`, which all assert the outcome:
 *
 * - `refuses` asserts that the state is unchanged, on three replicas.
 * - `refusesAfter` does so for a refusal that depends on the rest of its batch.
 * - `refusesWithEffect` is for the few that change the state by design, such as a write that
 *   postpones its task. The test asserts that change.
 *
 * If no command can give an operand a value, simplify the condition. Failing that, list it in
 * `impossible.ts` with the reason.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { registerHooks } from 'node:module';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { findRefusals, parseModule } from './find.ts';
import { IMPOSSIBLE } from './impossible.ts';
import { instrument, listGaps } from './instrument.ts';

const COMMANDS = 'src/cluster/commands/';
const TESTS = 'test/integration/cluster/refusals';

const read = (file: string): string => readFileSync(join(packageRoot(), file), 'utf8');
const list = (folder: string, ending: string): string[] =>
  readdirSync(join(packageRoot(), folder), { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith(ending))
    .map((name) => `${folder}/${name}`)
    .sort();
const getUrl = (file: string): string => pathToFileURL(join(packageRoot(), file)).href;

const codes = read('src/model/command.ts').match(/(?<=readonly code: ')\w+/g);
const modules = list('src/cluster', '.ts').map((file) => parseModule(file, read(file)));
const commands = modules.filter(({ file }) => file.startsWith(COMMANDS));
const libraries = modules.filter(({ file }) => !file.startsWith(COMMANDS));
const refusals = findRefusals(commands, libraries, new Set(codes));

const header = `import * as probes from "${import.meta.resolve('./probes.ts')}";`;
const sources = new Map<string, string>();
for (const module of commands)
  sources.set(getUrl(module.file), header + instrument(module, refusals));
registerHooks({
  load(url, context, next) {
    const source = sources.get(url);
    return source === undefined
      ? next(url, context)
      : { format: 'module', source, shortCircuit: true };
  },
});

// No test may start before all are loaded, or tap could end early.
const loaded = (async () => {
  for (const file of list(TESTS, '.test.ts')) await import(getUrl(file));

  const operands = new Set(refusals.flatMap((refusal) => refusal.operands.map(({ node }) => node)));
  t.test(`${TESTS} covers ${refusals.length} refusals and ${operands.size} operands`, async (t) => {
    const unused = new Set(IMPOSSIBLE.map((gap) => COMMANDS + gap));
    const gaps = listGaps(refusals).filter((gap) => !unused.delete(gap.replace(/:\d+/, '')));
    for (const gap of gaps) t.fail(gap, { diagnostic: false });
    t.same([...unused], [], 'impossible.ts lists only cases that no test reaches');
  });
})();
void t.waitOn(loaded);
await loaded;
