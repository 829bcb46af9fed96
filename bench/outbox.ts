/**
 * Commits a second of an application that enqueues through examples/outbox, without and with
 * commit-order.sql. Needs Debian's PostgreSQL with pgbench, and `cc`.
 *
 *   node dist/bench/outbox.js [--sync-delay MS] [--seconds N]
 */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/support/package-root.js';
import { startPostgres } from '../test/support/postgres.js';
import { printTable } from '../test/support/report.js';
import { delaySyncs } from './support/sync-delay.js';

const { values } = parseArgs({
  options: {
    'sync-delay': { type: 'string', default: '5' },
    seconds: { type: 'string', default: '3' },
  },
});
const CONNECTIONS = [1, 8, 32];
const TRANSACTION = `begin;
insert into outbox (task_id, order_key, task) values (gen_random_uuid(), :client_id, 'task');
commit;`;

delaySyncs(Number(values['sync-delay']));
const server = await startPostgres();
if (server === null) throw new Error('PostgreSQL is missing: install the package postgresql');
const target = ['-h127.0.0.1', `-p${server.port}`, '-Upostgres'];

function measure(connections: number): string {
  const args = [...target, '-n', '-f-', `-c${connections}`, `-T${values.seconds}`, 'postgres'];
  const output = execFileSync('pgbench', args, { input: TRANSACTION, encoding: 'utf8' });
  return Number(/tps = ([\d.]+)/.exec(output)?.[1]).toFixed(0);
}

try {
  const rows = ['outbox.sql', 'commit-order.sql'].map((file) => {
    const path = join(packageRoot(), 'examples/outbox', file);
    execFileSync('psql', [...target, '-vON_ERROR_STOP=1', '-f', path]);
    return [file, ...CONNECTIONS.map(measure)];
  });
  printTable('Commits a second, by connections', ['after', ...CONNECTIONS.map(String)], rows);
} finally {
  await server.stop();
}
