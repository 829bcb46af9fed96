/**
 * A database and a cluster cannot commit together. So the transaction writes its task to a table,
 * and a relay submits it from there. The row's id is the task's id, which makes a repeat harmless
 * for as long as the cluster keeps the finished task.
 */
import { type QuorateClient, type TaskRequest, TasksRejectedError } from 'quorate';

/** A connection or transaction of PostgreSQL. */
export interface Database {
  query<Row extends object>(sql: string, values?: unknown[]): Promise<{ rows: Row[] }>;
}

export const OUTBOX_TABLE = `create table outbox (
  id uuid primary key default gen_random_uuid(),
  task jsonb not null,
  tried_at timestamptz not null default clock_timestamp(),
  error text
)`;

/** Call it inside the transaction whose commit should cause the task. */
export async function enqueue(transaction: Database, task: Omit<TaskRequest, 'id'>): Promise<void> {
  await transaction.query('insert into outbox (task) values ($1)', [JSON.stringify(task)]);
}

/** Submits up to 1,000 rows. Call it after each commit, and on a timer. Several may run at once. */
export async function relay(db: Database, client: QuorateClient): Promise<void> {
  const { rows } = await db.query<{ id: string; task: TaskRequest }>(
    'select id, task from outbox order by tried_at limit 1000',
  );
  const results = await client
    .submitMany(rows.map(({ id, task }) => ({ ...task, id })))
    .catch((error) => {
      if (error instanceof TasksRejectedError) return error.results;
      throw error;
    });
  for (const [index, { error }] of results.entries()) {
    const id = rows[index]?.id;
    // taskFinished: an earlier relay submitted it, and it has failed or was cancelled since.
    if (error === null || error.code === 'taskFinished')
      await db.query('delete from outbox where id = $1', [id]);
    // A rejected row moves to the end, so that it blocks no others.
    else
      await db.query('update outbox set tried_at = now(), error = $2 where id = $1', [
        id,
        error.detail,
      ]);
  }
}
