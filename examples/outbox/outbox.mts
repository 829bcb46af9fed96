/**
 * A transactional outbox: a transaction writes its task to the table of outbox.sql, and a relay
 * submits it after the commit. See docs/guides/transactions.md.
 */
import { randomUUID } from 'node:crypto';
import { deserialize, serialize } from 'node:v8';
import type { Handlers, QuorateClient, TypedTaskRequest } from 'quorate-cluster';

/** A pool, connection or transaction of PostgreSQL. */
export interface Database {
  query<Row extends object>(sql: string, values?: unknown[]): Promise<{ rows: Row[] }>;
}
export type Task = TypedTaskRequest<Handlers>;
type Row = { position: string; order_key: string; task: Uint8Array; error: string | null };

/** These errors are the task's own, so its row is set aside. All others are retried without limit. */
const FINAL_CODES = new Set([
  'invalidRequest',
  'invalidInput',
  'bodyTooLarge',
  'deadlineExceeded',
  'dependencyNotFound',
  'taskConflict',
  'uniqueConflict',
  '22021', // from PostgreSQL: the id of a dependency contains a NUL
]);

/** Call it inside the transaction whose commit should cause the task. Returns the task's id. */
export async function enqueue(transaction: Database, task: Task): Promise<string> {
  // The id is stored with the task, so a repeated submit is the same task.
  const { id = randomUUID(), run, group = '' } = task;
  const handler = task.name ?? (run as { name?: string } | undefined)?.name;
  const queue = task.queue || handler || 'default';
  await transaction.query('insert into outbox (task_id, order_key, task) values ($1, $2, $3)', [
    id,
    JSON.stringify([queue, group]),
    serialize(applyToJson({ ...task, id })), // JSON would not keep a Uint8Array.
  ]);
  return id;
}

/** `serialize` ignores `toJSON`, which turns a Date into text and hides a model's private fields. */
function applyToJson(original: unknown): unknown {
  if (ArrayBuffer.isView(original)) return original;
  const value = (original as { toJSON?(): unknown } | null)?.toJSON?.() ?? original;
  if (Array.isArray(value)) return value.map(applyToJson);
  if (Object.prototype.toString.call(value) !== '[object Object]') return value;
  const fields = Object.entries(value as object);
  return Object.fromEntries(fields.map(([name, field]) => [name, applyToJson(field)]));
}

/** Tries each row that is committed now. Call it in a loop, in one process or in several. */
export async function relay(db: Database, client: QuorateClient): Promise<void> {
  const last = await db.query<{ max: string | null }>('select max(position) from outbox');
  const skippedKeys: string[] = [];
  for (;;) {
    const { rows } = await db.query<Row>(
      `select * from outbox where not set_aside and position <= $1 and order_key <> all($2)
       order by position limit 100`,
      [last.rows[0]?.max, skippedKeys],
    );
    if (rows.length === 0) return;
    // A group's rows go one by one: in a batch, a later task could overtake a rejected one.
    const relayGroup = async (key: string) => {
      for (const row of rows.filter((each) => each.order_key === key))
        if (!(await relayRow(db, client, row))) return void skippedKeys.push(key);
    };
    await Promise.all([...new Set(rows.map((row) => row.order_key))].map(relayGroup));
  }
}

/** Returns false if the rest of the row's group must wait, or if another relay is ahead in it. */
async function relayRow(db: Database, client: QuorateClient, row: Row): Promise<boolean> {
  const hasRows = async (sql: string, ...values: unknown[]) =>
    (await db.query(sql, [row.position, ...values])).rows.length > 0;
  let task: Task | undefined;
  try {
    task = deserialize(row.task) as Task;
    if (Array.isArray(task.dependsOn)) {
      const ids = task.dependsOn.map((each) => (typeof each === 'string' ? each : each?.id));
      const sql = 'select from outbox where position < $1 and task_id = any($2) and not set_aside';
      if (await hasRows(sql, ids)) return false;
    }
    await client.submit(task);
  } catch (thrown) {
    const { code = 'error', message } = thrown as Error & { code?: string };
    // taskFinished: it was submitted before, and has failed or was cancelled since.
    if (code !== 'taskFinished') {
      const isFinal = task === undefined || FINAL_CODES.has(code);
      const error = `${code}: ${message}`.replaceAll('\0', ''); // PostgreSQL's text has no NUL.
      if (isFinal || row.error === null) console.warn(`outbox row ${row.position}: ${error}`);
      const sql = `update outbox set error = $2, set_aside = $3
                   where position = $1 and not set_aside returning 1`;
      return (await hasRows(sql, error, isFinal)) && isFinal;
    }
  }
  return hasRows('delete from outbox where position = $1 returning 1');
}
