/**
 * Makes the releases of examples/shop for day.long.ts. They differ from the example in these ways:
 *
 * - Each receipt adds a row to a table, so a repeated job shows. Orders and receipts name the
 *   release that has written them.
 * - The worker has two replicas, and checks its input with a schema.
 * - A receipt has the default number of attempts. The example's hundred would hide a broken worker.
 * - The `psql` that stores SLOW_ORDER keeps running until its API is told to stop.
 */

import { join } from 'node:path';
import { parse } from 'yaml';
import { copyExample, JOURNAL } from './shop-releases.ts';

export const SLOW_ORDER = 'slow';

/** What the programs write to the journal. */
export const NOTES = {
  slowOrder: 'the slow order has begun',
  brokenHandler: 'the broken handler has got a job',
  rejectedInput: 'a worker has rejected an input',
};

export type Change =
  'harmless' | 'failingMigration' | 'throwingWorker' | 'crashingServer' | 'newInput';

const TABLES = `
alter table orders add column if not exists release integer;
create table if not exists receipts (id text, channel text, release integer);
`;

const writeNote = (note: string): string =>
  `process.getBuiltinModule('fs').appendFileSync('${JOURNAL}', '${note}\\n');`;

const WRITE_STATEMENT = `
  const stdin = running.child.stdin.on('error', () => {});
  if (id === '${SLOW_ORDER}' && statement.includes('into orders')) {
    process.once('SIGTERM', () => stdin.end(statement));
    ${writeNote(NOTES.slowOrder)}
  } else stdin.end(statement);`;

const toHandlers = (release: number, channels: string[], mistake: string): string => `
import { execute } from './database.mjs';

function validate(value) {
  if (${JSON.stringify(channels)}.includes(value.channel)) return { value };
  ${writeNote(NOTES.rejectedInput)}
  return { issues: [{ path: ['channel'], message: 'unknown channel' }] };
}

export default {
  sendReceipt: {
    input: { '~standard': { version: 1, vendor: 'shop', validate } },
    run(order) {
      ${mistake}
      return execute(\`insert into receipts values (:'id', '\${order.channel}', ${release})\`, order.id);
    },
  },
};`;

/** Installs a release, and returns the path of the file that deploys it. */
export function writeRelease(release: number, change: Change): string {
  const { folder, edit } = copyExample(release);
  const replace = (name: string, from: string, to: string): void =>
    edit(name, (text) => {
      if (!text.includes(from)) throw new Error(`${name} no longer contains ${from}`);
      return text.replace(from, to);
    });
  const onlyFor = (wanted: Change, code: string): string => (change === wanted ? code : '');
  const channels = change === 'newInput' ? ['mail', 'sms'] : ['mail'];

  edit('schema.sql', (text) => text + TABLES + onlyFor('failingMigration', 'select from missing;'));
  replace('database.mjs', 'timeout: 10_000', 'timeout: 0');
  replace(
    'database.mjs',
    "running.child.stdin.on('error', () => {}).end(statement);",
    WRITE_STATEMENT,
  );

  replace('api.mjs', "(id) values (:'id')", `(id, release) values (:'id', ${release})`);
  replace(
    'api.mjs',
    "'sendReceipt', { id }",
    `'sendReceipt', { id, channel: '${channels.at(-1)}' }`,
  );
  edit('api.mjs', (text) => text + onlyFor('crashingServer', "throw new Error('no COOKIE_KEY');"));

  const mistake = onlyFor('throwingWorker', `${writeNote(NOTES.brokenHandler)} order.buyer.email;`);
  edit('handlers.mjs', () => toHandlers(release, channels, mistake));

  edit('shop.yaml', (text) => {
    const file = parse(text.replaceAll('/srv/shop/', `${folder}/`));
    const { receipts } = file.services;
    receipts.replicas = 2;
    // On a busy machine, the example's `minHealthyTime` of a second could pass without an order.
    if (change === 'throwingWorker') receipts.update = undefined;
    return JSON.stringify({ ...file, queues: undefined });
  });
  return join(folder, 'shop.yaml');
}
