/**
 * A command gives the same result through `quorate run --send . --collect .` as in the user's own
 * shell. Each row runs in two copies of a project, and we compare the exit code, stdout and the
 * files that the command has written.
 */
import { execFile } from 'node:child_process';
import {
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { CLI } from '../../support/command.ts';
import { environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';

t.setTimeout(600_000);

const PROJECT = {
  Makefile: `app: src/a.o src/b.o
	cat $^ > $@
%.o: %.txt
	tr a-z A-Z < $< > $@
index: src
	ls src > $@
absolute:
	test "$(PWD)" = "$(CURDIR)" && mkdir $(PWD)/build && echo built > $(PWD)/build/log
`,
  'src/a.txt': 'alpha\n',
  'src/b.txt': 'beta\n',
  'data/numbers.csv': '10,x\n9,y\n100,z\n',
  'data/with space ü.csv': '1,w\n',
  '.settings': 'NAME=world\n',
  'run.sh': '#!/bin/sh\ncd "$(dirname "$0")" && . ./.settings && echo "$NAME $# $1" | tee log\n',
  'lib/total.py': 'def total(rows):\n    return sum(int(row[0]) for row in rows)\n',
  'main.py': `import csv, zipfile
from lib.total import total
print(total(csv.reader(open("data/numbers.csv"))))
with zipfile.ZipFile("out.zip", "w") as archive:
    archive.write("src/a.txt")
`,
};
const SET_UP = 'chmod +x run.sh; mkdir empty; ln -s data/numbers.csv latest';
/** An edit within the second of the last build, which only a fraction of a second shows. */
const EDIT = `make -s; echo omega > src/a.txt
  touch -d @1700000000.1 src/*; touch -d @1700000000.2 src/*.o app; touch -d @1700000000.3 src/a.txt`;

/** `before` runs at home. `sends` are sent in addition to the whole folder. */
const ROWS: readonly { command: string; before?: string; sends?: string }[] = [
  { command: 'make' },
  { command: 'make', before: 'make -s' },
  { command: 'make && cat app', before: EDIT },
  { command: 'make index', before: 'make -s index; touch -d yesterday index; rm src/b.txt' },
  { command: 'make -s absolute' },
  { command: 'make missing' },
  { command: 'tar --sort=name --owner=0 --group=0 --numeric-owner -cf out.tar src data latest' },
  { command: 'tar -xvf in.tar', before: 'tar -cf in.tar src; rm -r src' },
  { command: 'find . -mindepth 1 -printf "%p %y %m %l\\n" | LC_ALL=C sort' },
  { command: 'find src -type f -mtime +7', before: 'touch -d "1 month ago" src/b.txt' },
  { command: 'sort -n -o data/numbers.csv data/numbers.csv' },
  { command: 'cat data/*.csv latest | sort -t, -k2 | tee sorted' },
  { command: 'sed -i s/alpha/gamma/ src/a.txt' },
  { command: 'gzip -k "data/with space ü.csv"' },
  { command: 'cp -p src/a.txt copy; mv src/b.txt empty/b; cp run.sh tool' },
  { command: 'cp -u src/a.txt src/b.txt; cat src/b.txt', before: 'touch -d yesterday src/b.txt' },
  { command: './run.sh "two words" \'$HOME\'' },
  { command: 'yes | head -n 3; printf "\\377\\0no newline"' },
  { command: 'echo "1 failed" | tee report.xml; exit 3' },
  { command: 'grep -c , data/*', before: 'printf "/data/\\n*.csv" > .gitignore', sends: 'data' },
  { command: `${PYTHON} -B main.py` },
  {
    // Python trusts its cache if the source has the size and the second that the cache records.
    command: `${PYTHON} -B main.py`,
    before: `touch -d yesterday lib/*; ${PYTHON} main.py; sed -i s/sum/max/ lib/total.py`,
  },
];

const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
const env = {
  ...process.env,
  ...environmentFor(cluster.local.addresses),
  MAKEFLAGS: '',
  MAKELEVEL: '',
};

const sh = (cwd: string, script: string, ...args: string[]) =>
  new Promise<{ code: unknown; stdout: string; stderr: string }>((resolve) => {
    const argv = ['-c', `umask 022; exec </dev/null; ${script}`, 'sh', ...args];
    execFile('sh', argv, { cwd, env, encoding: 'latin1' }, (error, stdout, stderr) =>
      resolve({ code: error?.code ?? 0, stdout, stderr }),
    );
  });

/** The regular files below `root`, by their paths. */
function readFiles(root: string) {
  const entries = existsSync(root)
    ? readdirSync(root, { recursive: true, withFileTypes: true })
    : [];
  const paths = entries
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name));
  return new Map(
    paths.map((path) => {
      const { mode, mtimeMs } = lstatSync(path);
      return [
        relative(root, path),
        { mtimeMs, text: `${mode & 0o100} ${readFileSync(path, 'latin1')}` },
      ];
    }),
  );
}

const toTexts = (files: Iterable<[string, { text: string }]>) =>
  Object.fromEntries(Array.from(files, ([path, { text }]) => [path, text]));

for (const { command, before = ':', sends = '.' } of ROWS) {
  await t.test(command, { ...(command.startsWith(PYTHON) && NEEDS_PYTHON) }, async (t) => {
    const root = temporary(t);
    const [home, copy] = [join(root, 'home'), join(root, 'copy')];
    for (const [path, text] of Object.entries(PROJECT)) {
      mkdirSync(dirname(join(home, path)), { recursive: true, mode: 0o755 });
      writeFileSync(join(home, path), text, { mode: 0o644 });
    }
    t.match(await sh(home, `set -e; ${SET_UP}; ${before}; cp -a . ../copy`), { code: 0 });

    const given = readFiles(home);
    const local = await sh(home, command);
    const written = [...readFiles(home)].filter(
      ([path, { mtimeMs }]) => given.get(path)?.mtimeMs !== mtimeMs,
    );

    const collect = written.length > 0 ? ['--collect', '.'] : [];
    const flags = ['--send', '.', '--send', sends, ...collect, '--output-dir', '../results'];
    const { code, stderr } = await sh(
      copy,
      '"$@"',
      process.execPath,
      CLI,
      'run',
      ...flags,
      '--',
      'sh',
      '-c',
      command,
    );
    const element = join(root, 'results', code === 0 ? '0' : '.failed/0');

    t.equal(code, local.code, 'the exit code', { stderr });
    t.equal(readFileSync(join(element, 'stdout'), 'latin1'), local.stdout, 'stdout');
    t.same(toTexts(readFiles(join(element, 'files'))), toTexts(written), 'the files');
  });
}
