/** Presses Tab in real shells, on a terminal that script(1) provides. */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(300_000);

const SHELLS = {
  bash: { start: 'bash --norc -i', setup: 'eval "$(quorate completion bash)"' },
  zsh: {
    start: 'zsh -f -i',
    setup: 'bindkey -e; autoload -U compinit; compinit -u -D; eval "$(quorate completion zsh)"',
  },
  fish: { start: 'fish --no-config -i', setup: 'quorate completion fish | source' },
};

/** The keys after `quorate `, and the arguments that they result in. */
const CASES: Readonly<Record<string, string>> = {
  'nod\tund\tn1 --js\t': 'nodes|undrain|n1|--json',
  'ls --state fa\t--order=ol\t': 'ls|--state|failed|--order=oldest',
  "submit --constraint 'zone in a,b' --pull ne\t": 'submit|--constraint|zone in a,b|--pull|never',
  'apply dep\tmy\t': 'apply|deploy/my app.yaml',
  'status --token-file=tok\t': 'status|--token-file=token',
  'backup ins\t': 'backup|inspect',
  'backup tok\t': 'backup|token',
  'logs tok\t': 'logs|tok',
};
/** Ctrl-A and Ctrl-K: the line is dropped, so that only Tab could run its `touch`. */
const NEVER_ENTERED = 'quorate logs $(touch evaluated) --j\t\x01\x0b';

const isMissing = (program: string): boolean =>
  spawnSync(program, ['--version']).error !== undefined;

for (const [shell, { start, setup }] of Object.entries(SHELLS)) {
  const missing = [shell, 'script'].find(isMissing);
  const skip = missing === undefined ? false : `${missing} is not installed`;
  t.test(`${shell} completes commands, flags, choices and files`, { skip }, async (t) => {
    const terminal = new Terminal(t, { TERM: 'xterm' });
    const path = (name: string): string => join(terminal.home, name);
    mkdirSync(path('deploy'));
    for (const name of ['deploy/my app.yaml', 'token']) writeFileSync(path(name), '');
    // `record` appends the arguments after `quorate` to the file `lines`, joined with `|`.
    terminal.addProgram('record', 'shift; IFS="|"; echo "$*" >> lines');

    // Ctrl-A goes to the start of the line, where `record` is put before it.
    const lines = Object.keys(CASES).map((keys) => `quorate ${keys}\x01record `);
    writeFileSync(path('keys'), [setup, setup, ...lines, `${NEVER_ENTERED}exit`, ''].join('\n'));
    await terminal.run(`script -qec '${start}' /dev/null < keys`);

    t.same(readFileSync(path('lines'), 'utf8').trim().split('\n'), Object.values(CASES));
    t.notOk(existsSync(path('evaluated')), 'Tab runs nothing of the line');
  });
}
