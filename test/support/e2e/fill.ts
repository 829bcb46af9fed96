import { randomBytes } from 'node:crypto';
import type { QuorateError } from '../../../src/protocol/errors.ts';
import type { TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import type { TestCluster } from './cluster.ts';

/** After an election, part of a batch can have these errors. The SDK passes them on. */
const TRANSIENT = ['outcomeUnknown', 'noLeader', 'overloaded'];

/**
 * Submits tasks, `atOnce` at a time, until they are rejected with `code`. Returns the ids of the
 * accepted ones. Throws if a manager dies.
 */
export async function submitUntil(
  code: string,
  { client, local }: TestCluster,
  atOnce: number,
  getTask: (n: number) => TaskRequest,
): Promise<string[]> {
  const ids: string[] = [];
  let count = 0;

  const submitAll = async (): Promise<void> => {
    let task: TaskRequest | null = null;
    for (;;) {
      task ??= { id: randomBytes(8).toString('hex'), ...getTask(count++) };
      local.assertNobodyDied();
      try {
        ids.push((await client.submit(task)).id);
        task = null;
      } catch (error) {
        local.assertNobodyDied();
        if ((error as QuorateError).code === code) return;
        if (!TRANSIENT.includes((error as QuorateError).code)) throw error;
      }
    }
  };

  await Promise.all(Array.from({ length: atOnce }, submitAll));
  return ids;
}
