import { logIndex } from '../../../raft/ids.ts';
import { decodeBatch } from '../../../src/cluster/commands/command-batch.ts';
import type { Replica } from '../../../src/manager/replica/replica.ts';
import type { Command } from '../../../src/model/command.ts';

/** Reads the commands that a replica has written to its log after the entry `after`. */
export async function readLoggedCommands(replica: Replica, after = 0): Promise<Command[]> {
  const [from, end] = [logIndex(after + 1), logIndex(Number.MAX_SAFE_INTEGER)];
  const entries = await replica.storagePort.readEntries(from, end, 1 << 30);
  return entries.flatMap(({ kind, data }) =>
    kind === 'command' ? decodeBatch(data).commands : [],
  );
}
