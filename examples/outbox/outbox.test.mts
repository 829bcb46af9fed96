import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PGlite } from '@electric-sql/pglite';
import { createTestCluster } from 'quorate/testing';
import { type Database, enqueue, OUTBOX_TABLE, relay } from './outbox.mjs';

test('a committed order ships once, although the relay and the worker crash', async (t) => {
  const db = new PGlite();
  await db.exec(
    `${OUTBOX_TABLE}; create table orders (item text); create table parcels (task text unique, item text)`,
  );
  const cluster = await createTestCluster({
    handlers: {
      async ship(item: string, { taskId }) {
        await db.query('insert into parcels values ($1, $2) on conflict do nothing', [
          taskId,
          item,
        ]);
      },
    },
  });
  t.after(() => Promise.all([cluster.close(), db.close()]));

  for (const item of ['book', 'regretted'])
    await db.transaction(async (transaction) => {
      await transaction.query('insert into orders values ($1)', [item]);
      await enqueue(transaction, { run: { type: 'handler', name: 'ship', input: item } });
      if (item === 'regretted') await transaction.rollback();
    });

  cluster.loseWorkerAfter('ship');
  const crashing: Database = {
    query: (sql, values) =>
      sql.startsWith('delete') ? Promise.reject(new Error('crash')) : db.query(sql, values),
  };
  await assert.rejects(relay(crashing, cluster.client), /crash/);
  await cluster.advance('1m');
  await relay(db, cluster.client);
  await cluster.advance('1m');

  assert.deepEqual((await db.query('select item from parcels')).rows, [{ item: 'book' }]);
  assert.deepEqual((await db.query('select id from outbox')).rows, []);
});
