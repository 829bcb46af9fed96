/**
 * Checks which code compiles against the package. All snippets are in one file, so the compiler
 * runs once.
 */
import { spawn } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

/**
 * A line that ends with a compiler error code must have that error. No other line may have an
 * error.
 */
const SNIPPETS = `
/// <reference lib="esnext.temporal" />
import { batched, defineHandlers, withMiddleware, QuorateClient, type HandlerContext, type TypedTaskRequest, type TaskRequest } from 'quorate-cluster';
import type { ModelMessage, UIMessage } from 'ai';
import * as v from 'valibot';
import { z } from 'zod';

const jobs = defineHandlers({
  resize: {
    input: z.object({ path: z.string(), width: z.number().default(640) }),
    run: async ({ path, width }, { signal, progress }) => {
      const exact: number = width;
      progress(0.5);
      path.nothing; // TS2339
      return { width: exact, at: new Date(), aborted: signal.aborted, note: path as string | undefined };
    },
  },
  count: { input: v.pipe(v.string(), v.transform((text) => text.length)), run: (length) => length * 2 },
  report: async () => {},
  plain: (input: { id: number }, context: HandlerContext) => [input.id, context.taskId] as const,
  anything: (input) => input.whatever,
});

const client = new QuorateClient<typeof jobs>({ managers: [] });

const bulk = defineHandlers({
  insert: batched({ size: 9, wait: 1, async run(_rows: { id: number }[], { signal }) { signal.throwIfAborted(); } }),
  measure: batched({ size: 9, wait: 1, input: z.string().default(''), run: (texts) => texts.map((text) => text.length || new Error()) }),
  greet: batched({ size: 9, wait: 1, run: async (names: string[]) => names.map((name) => ({ name, message: 'hello' })) }),
});
const bulkClient = new QuorateClient<typeof bulk>({ managers: [] });
export const inserted: null = await bulkClient.run('insert', { id: 1 });
(await bulkClient.run('measure', undefined)).toFixed();
(await bulkClient.run('measure', 'text')).message; // TS2339
(await bulkClient.run('greet', 'Ada')).message.trim();
await bulkClient.run('insert', 'text'); // TS2345
batched({ size: 9, wait: 1, run: (rows: string[]) => rows.length }); // TS2769

const { width, at, note } = await client.run('resize', { path: 'a.jpg' });
export const typed: [number, string, string | undefined] = [width, at, note];
const count: number = await client.run('count', 'text');
const nothing: null = await client.run('report');
const pair: readonly [number, string] = await client.run('plain', { id: 1 });
await client.run('resize', { path: 'a.jpg', width: 7 }, { priority: 3, maxAttempts: 1, signal: AbortSignal.timeout(1000) });
await client.submit('resize', { path: 'a.jpg' }, { id: 'x' });
await client.submit({ run: { type: 'exec', argv: ['true'] } });
await client.run('anything', 7);
await client.schedules.upsert('nightly', { cron: '30 2 * * *', timeZone: 'Europe/Berlin', task: { name: 'resize', input: { path: 'a.jpg' }, maxAttempts: 5 } });
export const used = [count, nothing, pair];
await client.submitMany([{ run: { type: 'handler', name: 'resize', input: { path: 'a.jpg' } }, priority: 3 }, { run: { type: 'exec', argv: ['true'] } }]);
await client.submitMany([{ run: { type: 'handler', name: 'report' } }, { id: 'x', run: { type: 'handler', name: 'count', input: 'text' } }]);
const reports: TypedTaskRequest<typeof jobs>[] = [1, 2].map((priority) => ({ priority, run: { type: 'handler', name: 'report' } }));
await client.submitMany(reports);
await client.submit('report', undefined, { delay: Temporal.Duration.from('PT1S'), runAt: Temporal.Now.zonedDateTimeISO() });
await client.submit('report', undefined, { delay: Temporal.Now.instant() }); // TS2322
await client.submit('report', undefined, { runAt: Temporal.Now.plainDateTimeISO() }); // TS2322
await client.queues.pause('resize');
await client.cluster.pause();
await client.queues.resume('a queue need not be named after a handler');
await client.listTasks({ handler: 'resize', state: 'failed' });
client.events({ types: ['task', 'task.succeeded'], handler: 'resize' });
client.listAuditEvents({ action: 'submit', handler: 'resize' });
await client.schedules.upsert('nightly', { every: '1h', task: { run: { type: 'handler', name: 'resize', input: { path: 'a.jpg' } } } });
await client.submit({ name: 'resize', input: { path: 'a.jpg' }, priority: 3 });
await client.submit({ run: ['echo', 'hi'] });
await client.submit({ name: 'resize', array: { inputs: [{ path: 'a.jpg' }], maxParallel: 2 } });
await client.submitMany([{ name: 'report' }, { name: 'count', input: 'text', id: 'x' }, { run: ['true'] }]);
await client.submitMany(['a.jpg', 'b.jpg'].map((path) => ({ name: 'resize', input: { path } })));
const counts: TypedTaskRequest<typeof jobs>[] = ['a', 'b'].map((input) => ({ name: 'count', input }));
await client.submitMany(counts);
await client.workflows.submit({ tasks: [{ id: 'a', name: 'count', input: 'text' }, { id: 'b', run: ['true'], dependsOn: ['a'] }] });
client.workflow().add({ run: ['true'], dependsOn: [client.workflow().add({ name: 'report' })] });
await client.schedules.upsert('s', { every: '1h', task: { name: 'count', input: 'text' } });
await client.apply({ schedules: { s: { every: '1h', task: { run: ['true'] } } }, services: { web: { run: ['./web'], beforeRollout: { run: ['./migrate'] }, healthCheck: { run: ['true'] } } } });
await client.services.upsert('web', { run: ['./web'], replicas: 2 });
await bulkClient.submit({ name: 'measure' as 'measure' | 'greet', input: 'Ada' });
export const runId: string = (await client.schedules.run('s')).id;

await client.submit({ name: 'resize', input: { path: 7 } }); // TS2769
await client.submitMany([{ name: 'resise', input: { path: 'a.jpg' } }]); // TS2820
await client.submitMany([{ name: 'resize', input: { path: 7 } }]); // TS2322
await client.submitMany([{ name: 'count', input: { path: 'a.jpg' } }]); // TS2322
await client.submitMany([{ name: 'resize' }]); // TS2322
await client.submitMany([{ name: 'resize', array: { inputs: [{ path: 7 }] } }]); // TS2322
await client.submitMany([{ name: 'report', run: ['true'] }]); // TS2322
await client.submitMany([{ run: ['true'], input: 1 }]); // TS2322
await client.submitMany([{ run: 'echo hi' }]); // TS2322
await client.submitMany([{ name: 'report', inptu: 1 }]); // TS2561
await client.workflows.submit({ tasks: [{ id: 'a', name: 'count', input: 7 }] }); // TS2322
client.workflow().add({ name: 'count', input: 7 }); // TS2769
await client.schedules.upsert('s', { every: '1h', task: { name: 'count', input: 7 } }); // TS2322
await client.apply({ schedules: { s: { every: '1h', task: { name: 'count', input: 7 } } } }); // TS2322
await client.services.upsert('web', { run: ['./web'], replicsa: 2 }); // TS2561
await client.run('resise', { path: 'a.jpg' }); // TS2345
await client.run('resize', { path: 7 }); // TS2322
await client.run('resize', {}); // TS2741
await client.run('resize'); // TS2554
await client.run('count', 7); // TS2345
await client.run('plain', { id: 'x' }); // TS2322
await client.submit('resize', { path: 'a.jpg' }, { prioritty: 3 }); // TS2561
await client.schedules.upsert('nightly', { every: '1h', task: { name: 'resize', input: { path: 7 } } }); // TS2322
await client.schedules.upsert('nightly', { every: '1h', task: { name: 'resize', input: { path: 'a.jpg' }, runAt: 7 } }); // TS2561
await client.schedules.upsert('nightly', { every: '1h', task: { name: 'resise', input: { path: 'a.jpg' } } }); // TS2820
await client.submit({ run: { type: 'handler', name: 'resise', input: { path: 'a.jpg' } } }); // TS2769
await client.submitMany([{ run: { type: 'handler', name: 'resise', input: { path: 'a.jpg' } } }]); // TS2322
await client.submitMany([{ run: { type: 'handler', name: 'resize', input: { path: 1 } } }]); // TS2322
await client.submitMany([{ run: { type: 'handler', name: 'resize' } }]); // TS2322
await client.schedules.upsert('nightly', { every: '1h', task: { run: { type: 'handler', name: 'resise' } } }); // TS2322
await client.listTasks({ handler: 'resise' }); // TS2820
client.listTasks({ handler: 'resise' }); // TS2820
client.events({ handler: 'resise' }); // TS2820
client.events({ types: ['task.sucseeded'] }); // TS2820
client.listAuditEvents({ handler: 'resise' }); // TS2820
client.listAuditEvents({ action: 'sumbit' }); // TS2820
const wrong: string = (await client.run('resize', { path: 'a.jpg' })).width; // TS2322
export const more = wrong;

new QuorateClient({ managers: [], handlers: jobs }).run('count', 7); // TS2345
const untyped = new QuorateClient({ managers: [] });
export const unknown: number = await untyped.run('any name', { any: 'input' }); // TS2322
await untyped.submitMany([{ run: { type: 'handler', name: 'any name', input: 7 } }, { run: { type: 'handler', name: 'another' } }]);
await untyped.submit({ run: { type: 'handler', name: 'any name' } });
await untyped.queues.pause('any name' as string);
await untyped.listTasks({ handler: 'any name' });
const request: TaskRequest = { run: { type: 'handler', name: 'any name' } };
await untyped.submitMany([request]);
export const general: QuorateClient = client;

interface Tree { name?: string; children: Tree[]; pair: [number, string] }
const odd = new QuorateClient({ managers: [], handlers: defineHandlers({
  date: { input: z.object({ at: z.date() }), run: () => {} },
  parsed: { input: z.iso.datetime().transform((text) => new Date(text)), run: (at) => at.getTime() },
  map: (_: Map<string, number>) => {},
  big: (_: { list: bigint[] }) => {},
  tree: (_: Tree) => {},
  json: { input: z.json(), run: () => {} },
}) });
await odd.submit('date', { at: new Date() }); // TS2741
await odd.submit('map', new Map()); // TS2741
await odd.submit('big', { list: [1n] }); // TS2322
await odd.submit('parsed', '2030-01-01T00:00:00Z', { runAt: new Date(), deadline: new Date() });
await odd.submit('tree', {} as Tree);
await odd.submit('json', { a: [1] });

type Content = { type: 'text'; text: string } | { type: 'link'; url: URL };
interface Upload { data?: string | Uint8Array | ArrayBuffer; parts: Content[] }
const mixed = new QuorateClient({ managers: [], handlers: defineHandlers({
  upload: (_: Upload[]) => {},
  content: (_: Content) => {},
  model: (_: ModelMessage[]) => {},
  optional: (_: { at?: Date | null }) => {},
  bytes: (_: { data: Uint8Array | ArrayBuffer }) => {},
}) });
await mixed.submit('upload', [] as Upload[]);
await mixed.submit('content', {} as Content);
await mixed.submit('model', [] as ModelMessage[]);
await mixed.submit('upload', [{ data: 1, parts: [] }]); // TS2322
await mixed.submit('optional', { at: new Date() }); // TS2741
await mixed.submit('bytes', { data: new Uint8Array() }); // TS2741

type Json = string | Json[] | { [key: string]: Json };
type FrozenJson = string | readonly FrozenJson[] | { readonly [key: string]: FrozenJson };
const anyJson = z.json();
const recursive = new QuorateClient({ managers: [], handlers: defineHandlers({
  own: (input: Json, { step }): Promise<Json> => step('copy', () => input),
  frozen: (input: FrozenJson, { step }): Promise<FrozenJson> => step('copy', () => input),
  parsed: { input: anyJson, run: (input, { step }) => step('copy', () => input) },
  chat: (input: UIMessage[], { step }) => step('copy', () => input),
}) });
export const ownJson: Json = await recursive.run('own', ['a']);
export const frozenJson: FrozenJson = await recursive.run('frozen', ['a']);
export const parsedJson: z.infer<typeof anyJson> = await recursive.run('parsed', [1]);
const messages = await recursive.run('chat', [] as UIMessage[]);
// Of all parts, only 'step-start' can hold bytes, which a result does not keep.
export const parts: UIMessage['parts'] = messages[0]!.parts.filter((part) => part.type !== 'step-start');
export const withBytes: UIMessage[] = messages; // TS2322

declare const stepContext: HandlerContext;
const store = <Value>() => stepContext.step('store', () => ({}) as Value);
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
type Becomes<Value, Stored> = Same<Awaited<ReturnType<typeof store<Value>>>, Stored>;
declare class Row { at: Date; save(): void }
type Stored = { at: Date };
type BuiltIns = { a: Date; b: bigint; c: undefined; d: Buffer; e: URL; f: RegExp; g: Error; h: Float32Array };
true satisfies Becomes<BuiltIns, BuiltIns>;
type Times = { a: Temporal.Instant; b: Temporal.PlainDate[]; c: Temporal.Duration; d: Float16Array };
true satisfies Becomes<Times, Times>;
true satisfies Becomes<void, void>;
true satisfies Becomes<Map<string, Set<Row>>, Map<string, Set<Stored>>>;
true satisfies Becomes<{ secret: string; toJSON(): Stored }, Stored>;
true satisfies Becomes<Row[], Stored[]>;
true satisfies Becomes<readonly Row[], readonly Stored[]>;
true satisfies Becomes<readonly Row[], Stored[]>; // TS1360
true satisfies Becomes<[], []>;
true satisfies Becomes<readonly [Row, 1], readonly [Stored, 1]>;
true satisfies Becomes<[Row, ...number[]], [Stored, ...number[]]>;
true satisfies Becomes<[...number[], Row], [...number[], Stored]>;
export const idText: string = await store<{ toJSON(): string }>(); // TS2322
await stepContext.step('empty', () => {}, { undo: (value) => value satisfies null | undefined });

const senders = defineHandlers({ bytes: () => new Uint8Array(), dates: () => [new Date(), 1] as const });
const reader = new QuorateClient<typeof senders>({ managers: [] });
export const bytes: Buffer = await reader.run('bytes');
export const dates: readonly [string, 1] = await reader.run('dates');

const wrapped = withMiddleware((_, { headers }, next) => next({ tenant: headers['tenant'] ?? '' }))
  .use(async (_, { tenant }, next) => await next({ size: tenant.length }))
  .defineHandlers({
    plain: (input: number, { size, attempt }) => input + size + attempt,
    checked: { input: z.string(), run: (text, { tenant }) => text.concat(tenant) },
    missing: (_, context) => context.db, // TS2339
  });
const through = new QuorateClient({ managers: [], handlers: wrapped });
export const results: [number, string] = [await through.run('plain', 1), await through.run('checked', '')];
await through.run('checked', 1); // TS2345
withMiddleware(async (_, __, next) => { await next(); });
defineHandlers({ bad: 7 }); // TS2322
defineHandlers({ bad: { input: 7, run: () => {} } }); // TS2322
`;

async function compile(file: string, ...flags: string[]): Promise<string> {
  const options =
    '--noEmit --ignoreConfig --pretty false --strict --exactOptionalPropertyTypes --skipLibCheck --target es2025 --module nodenext --types node'.split(
      ' ',
    );
  const child = spawn(
    process.execPath,
    [join(packageRoot(), 'node_modules/typescript/bin/tsc'), ...options, ...flags, file],
    { cwd: packageRoot() },
  );

  let output = '';
  child.stdout.on('data', (text) => {
    output += text;
  });
  await new Promise((resolve) => child.once('close', resolve));
  return output;
}

t.test('handler names, inputs and results are typed, and misuse does not compile', async (t) => {
  const folder = join(packageRoot(), '.out', `types-${process.pid}`);
  mkdirSync(folder, { recursive: true });
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const file = join(folder, 'snippets.ts');
  writeFileSync(file, SNIPPETS);

  const output = await compile(file);

  const lines = SNIPPETS.split('\n');
  const expected = lines.flatMap((line, index) => {
    const code = /\/\/ (TS\d+)$/.exec(line)?.[1];
    return code === undefined ? [] : [`${code} in ${line.trim()} (${index + 1})`];
  });
  const found = [...output.matchAll(/snippets\.ts\((\d+),\d+\): error (TS\d+)/g)].map(
    ([, line, code]) => `${code} in ${lines[Number(line) - 1]?.trim()} (${line})`,
  );
  t.strictSame(found, expected, output);
});

t.test('the declarations compile without the libraries for Temporal and disposables', async (t) => {
  const folder = join(packageRoot(), '.out', `old-lib-${process.pid}`);
  mkdirSync(folder, { recursive: true });
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const file = join(folder, 'imports.ts');
  const entries = ['quorate-cluster', 'quorate-cluster/agent', 'quorate-cluster/testing'];
  writeFileSync(file, entries.map((entry) => `import '${entry}';\n`).join(''));

  t.equal(await compile(file, '--lib', 'es2023', '--skipLibCheck', 'false'), '');
});
