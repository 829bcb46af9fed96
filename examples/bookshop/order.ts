import pg from 'pg';
import { defineHandlers } from 'quorate-cluster';

// It connects as the variables PGHOST, PGUSER and so on say.
const pool = new pg.Pool();
// Otherwise a restart of the database would end this process.
pool.on('error', (error) => console.error(error.message));

interface Order {
  id: string;
  cents: number;
  card: string;
}

/** Resolves to false if the card is declined. */
async function charge(order: Order, idempotencyKey: string): Promise<boolean> {
  const response = await fetch(`${process.env.PAYMENT_URL}/charges`, {
    method: 'POST',
    headers: {
      authorization: `Bearer ${process.env.PAYMENT_KEY}`,
      'content-type': 'application/json',
      'idempotency-key': idempotencyKey,
    },
    body: JSON.stringify({ reference: order.id, cents: order.cents, card: order.card }),
    signal: AbortSignal.timeout(10_000),
  });
  const text = await response.text();
  if (response.ok || response.status === 402) return response.ok;
  throw new Error(`the payment API has responded with ${response.status}: ${text}`);
}

async function setState({ id }: Order, state: string): Promise<void> {
  await pool.query('update bookshop_order set state = $1 where id = $2', [state, id]);
}

export default defineHandlers({
  // Each step has the tries that bookshop.yaml gives the queue.
  order: async (order: Order, { step, runChildren }) => {
    let isPaid: boolean;
    try {
      isPaid = await step('charge', ({ idempotencyKey }) => charge(order, idempotencyKey));
    } catch (error) {
      await step('mark as failed', () => setState(order, 'failed'));
      throw error;
    }
    await step('store the outcome', () => setState(order, isPaid ? 'paid' : 'declined'));
    if (!isPaid) return;
    await runChildren('receipt', [
      {
        name: 'bookshop:bookshop.tasks.send_receipt',
        input: { args: [order.id] },
        queue: 'default',
      },
    ]);
  },
});
