/**
 * Each `ts` block of README.md and docs/ compiles. Those of docs/guides/handlers.md that name their
 * files are programs, which run. test/e2e/package/readme.long.ts runs those of README.md.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { DOC_PAGES, isStackPage } from '../../support/doc-pages.ts';
import t from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { packageRoot } from '../../support/package-root.ts';

t.setTimeout(300_000);

/** The name and text of each block that begins with a file name, such as `// app.ts`. */
const getExamples = (document: string): [string, string][] =>
  [
    ...readFileSync(join(packageRoot(), document), 'utf8').matchAll(
      /```ts\n\/\/ (\w+\.m?ts)\n([\s\S]*?)```/g,
    ),
  ].map(([, name, text]) => [name as string, text as string]);

/** Declarations that the other blocks assume from the surrounding text. */
const AROUND = `
import type { Static as StaticOf, TSchema as AnySchema } from 'typebox';
import type { QuorateClient as Client, Worker as AnyWorker, StandardSchema as Standard } from 'quorate-cluster';
import type theirs from './programs/jobs.ts';
declare global {
  const { defineHandlers, QuorateClient }: typeof import('quorate-cluster');
  const { Value }: typeof import('typebox/value');
  type Static<Schema extends AnySchema> = StaticOf<Schema>;
  type TSchema = AnySchema;
  type StandardSchema<Output> = Standard<Output>;
  const jobs: typeof theirs;
  const client: Client;
  const worker: AnyWorker;
  const managers: string[];
  const id: string;
  const paths: string[];
  const handle: (event: unknown) => Promise<void>;
  const save: (cursor: string) => Promise<void>;
  const alert: (text: string) => void;
}
`;

/**
 * The blocks that name no .ts file, each as a module of its own. `Worker` is imported, because
 * AROUND cannot declare it: there already is a global of that name.
 */
const getFragments = (document: string): string[] =>
  [
    ...readFileSync(join(packageRoot(), document), 'utf8').matchAll(
      /```ts\n(?!\/\/ \w+\.ts\n)([\s\S]*?)```/g,
    ),
  ].map(
    ([, text = '']) =>
      `${text.includes('import ') ? '' : "import { Worker } from 'quorate-cluster';\n"}${text}export {};\n`,
  );

interface Ended {
  readonly code: number | null;
  readonly output: string;
}

function run(args: readonly string[]): {
  readonly child: ChildProcess;
  readonly ended: Promise<Ended>;
} {
  const child = spawn(process.execPath, args, {
    cwd: packageRoot(),
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { ...process.env, QUORATE_DATA_DIR: join(tmpdir(), `quorate-guides-${process.pid}`) },
  });
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (text) => {
      output += text;
    });
  return {
    child,
    ended: new Promise((resolve) => child.once('close', (code) => resolve({ code, output }))),
  };
}

t.test(
  'the TypeScript in the documentation compiles; the programs of docs/guides/handlers.md run',
  async (t) => {
    const cluster = await InProcessCluster.create(t);
    const { api } = cluster.portsOf(1);
    // Inside the package, so that `quorate` is this one.
    const folder = join(packageRoot(), '.out', `guides-${process.pid}`);
    t.teardown(() => {
      for (const path of [folder, join(tmpdir(), `quorate-guides-${process.pid}`)])
        rmSync(path, { recursive: true, force: true });
    });

    const sources: string[] = [];
    for (const [page, subfolder, names] of [
      ['docs/guides/handlers.md', 'programs', ['jobs.ts', 'worker.ts', 'app.ts']],
      ['README.md', 'readme', ['jobs.ts', 'app.ts']],
    ] as const) {
      mkdirSync(join(folder, subfolder), { recursive: true });
      const examples = new Map(getExamples(page));
      t.same([...examples.keys()], [...names]);
      for (const [name, text] of examples) {
        const source = join(folder, subfolder, name);
        writeFileSync(source, text.replaceAll('127.0.0.1:7101', `127.0.0.1:${api}`));
        sources.push(source);
      }
    }

    writeFileSync(join(folder, 'around.d.ts'), AROUND);
    sources.push(join(folder, 'around.d.ts'));
    let fragments = 0;
    for (const page of DOC_PAGES.filter((path) => !isStackPage(path)))
      for (const [index, text] of getFragments(page).entries()) {
        const source = join(folder, `${basename(page, '.md')}-${index + 1}.ts`);
        writeFileSync(source, text);
        sources.push(source);
        fragments++;
      }
    t.ok(fragments > 8, `${fragments} fragments`);

    const options =
      '--ignoreConfig --pretty false --strict --skipLibCheck --target es2025 --module nodenext --types node --noEmit --rewriteRelativeImportExtensions'.split(
        ' ',
      );
    const compiled = await run([
      join(packageRoot(), 'node_modules/typescript/bin/tsc'),
      ...options,
      ...sources,
    ]).ended;
    t.equal(compiled.output, '');

    // The worker and the application run as they are, against a real manager.
    await cluster.start(1);
    const worker = run([join(folder, 'programs', 'worker.ts')]);
    t.teardown(async () => {
      worker.child.kill('SIGTERM');
      await worker.ended;
    });

    const app = await run([join(folder, 'programs', 'app.ts')]).ended;
    t.equal(
      app.output,
      'a.jpg is 640 wide\nsucceeded\n2 more\nthere is no file without a name, after 1 attempt\n',
    );
    t.equal(app.code, 0);
  },
);
