/**
 * Redis on loopback, with an append-only file that it syncs at every write. Null where redis-server is
 * not installed.
 */
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { end, freePorts, remove, start, temporary, waitFor } from '../../test/support/processes.ts';
import { installed } from './etcd.ts';

export interface Redis {
  readonly port: number;
  readonly pid: number;
  readonly stop: () => Promise<void>;
}

/**
 * A Redis with two replicas that sync every write too, which is the fair peer for three managers.
 * Redis does not wait for its replicas, so a failover can still lose acknowledged writes.
 */
export async function startReplicatedRedis(): Promise<Redis | null> {
  const primary = await startRedis(['--repl-diskless-sync-delay', '0']);
  if (primary === null) return null;
  const follow = ['--replicaof', '127.0.0.1', String(primary.port)];
  const all = [primary, (await startRedis(follow)) as Redis, (await startRedis(follow)) as Redis];
  const stop = async (): Promise<void> => {
    await Promise.all(all.map((each) => each.stop()));
  };
  await waitFor(
    'two replicas of redis',
    async () =>
      (await readReplication(primary.port)).match(/state=online/g)?.length === 2 ? true : null,
    20_000,
  ).catch(async (error: unknown) => {
    await stop();
    throw error;
  });
  return { ...primary, stop };
}

async function readReplication(port: number): Promise<string> {
  const socket = connect(port, '127.0.0.1');
  socket.write('INFO replication\r\nQUIT\r\n');
  return text(socket);
}

export async function startRedis(flags: readonly string[] = []): Promise<Redis | null> {
  if (!installed('redis-server')) return null;
  const directory = temporary('redis');
  const [port] = (await freePorts(1)) as [number];
  const started = start('redis-server', [
    ...[
      '--port',
      String(port),
      '--bind',
      '127.0.0.1',
      '--dir',
      directory,
      '--appendonly',
      'yes',
      '--appendfsync',
      'always',
      '--save',
      '',
      '--maxmemory-policy',
      'noeviction',
    ],
    ...flags,
  ]);

  await waitFor(
    'redis',
    () =>
      new Promise<true | null>((resolve) => {
        const socket = connect(port, '127.0.0.1', () => {
          socket.end();
          resolve(true);
        });
        socket.once('error', () => resolve(null));
      }),
    10_000,
    started.said,
  );

  return {
    port,
    pid: started.child.pid as number,
    stop: async () => {
      await end(started);
      remove(directory);
    },
  };
}
