import type { QuorateError } from '../../src/protocol/errors.js';
import type { TaskRequest } from '../../src/protocol/schemas.js';
import type { TestCluster } from './cluster.js';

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
    for (;;) {
      local.assertNobodyDied();
      try {
        ids.push((await client.submit(getTask(count++))).id);
      } catch (error) {
        local.assertNobodyDied();
        if ((error as QuorateError).code === code) return;
        throw error;
      }
    }
  };
  await Promise.all(Array.from({ length: atOnce }, submitAll));
  return ids;
}
