/** A relay that is killed just before or after (argv[2]) its twentieth delete. */
import pg from 'pg';
import { QuorateClient } from 'quorate-cluster';
import { type Database, relay } from './outbox.mjs';

const pool = new pg.Pool();
const client = new QuorateClient({
  managers: [process.env.QUORATE_MANAGERS as string],
  token: process.env.QUORATE_TOKEN,
});
let deletes = 0;
const db: Database = {
  async query(sql, values) {
    if (sql.startsWith('delete') && ++deletes === 20) {
      if (process.argv[2] === 'after') await pool.query(sql, values);
      process.kill(process.pid, 'SIGKILL');
    }
    return pool.query(sql, values);
  },
};
await relay(db, client);
await Promise.all([pool.end(), client.close()]);
