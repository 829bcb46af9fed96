/**
 * Builds a copy of this clone in which the named fast paths are switched off. With that copy as
 * `--base`, the benchmark in a path's first comment shows what the path gains:
 *
 *   node bench/without.ts read-ahead
 *   node bench/width.ts --base .out/without --groups results --only wait_for
 *
 * `node bench/without.ts [--out .out/without] NAME...`
 */
import { execFileSync } from 'node:child_process';
import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { FAST_PATHS } from '../test/support/fast-paths.ts';
import { packageRoot } from '../test/support/package-root.ts';

const { values, positionals } = parseArgs({
  options: { out: { type: 'string', default: '.out/without' } },
  allowPositionals: true,
});
const switches = positionals.flatMap((name) => (FAST_PATHS[name] ? [FAST_PATHS[name]] : []));
if (switches.length === 0 || switches.length < positionals.length) {
  process.stderr.write(`error: name some of these: ${Object.keys(FAST_PATHS).join(', ')}\n`);
  process.exit(2);
}

const root = packageRoot();
const copy = resolve(values.out);
const files = execFileSync('git', ['ls-files', '-z'], { cwd: root, encoding: 'utf8' });
rmSync(join(copy, 'node_modules'), { recursive: true, force: true });
for (const file of files.split('\0').filter(Boolean))
  cpSync(join(root, file), join(copy, file), { verbatimSymlinks: true });
execFileSync('cp', ['-al', join(root, 'node_modules'), copy]);

for (const [file, replacements] of switches) {
  let text = readFileSync(join(copy, file), 'utf8');
  for (const [find, replacement] of Object.entries(replacements))
    text = text.replace(find, replacement);
  writeFileSync(join(copy, file), text);
}
execFileSync(process.execPath, ['src/build/library.ts'], { cwd: copy, stdio: 'inherit' });
