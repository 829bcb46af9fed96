/** Reminders for orders: the tasks of a large backlog that waits for days. */
import { hash } from 'node:crypto';

export const DAY_MS = 86_400_000;
export const CALLERS = 200;

const toHex = (seed: string): string => hash('md5', seed);
const ARTICLES = Array.from({ length: 4096 }, (_, article) => ({
  article,
  code: toHex(`article ${article}`),
  name: 'An article that the customer orders every month',
  cents: 2495,
}));

/** About 1 KiB of input, two labels and a trace header, which all follow from `order`. */
export function createReminder(order: number) {
  const first = (order * 61) % (ARTICLES.length - 8);
  const trace = toHex(`trace ${order}`);
  return {
    input: { order, articles: ARTICLES.slice(first, first + 8) },
    labels: { order: String(order), customer: String(order % 5000) },
    headers: { traceparent: `00-${trace}-${trace.slice(16)}-01` },
  };
}

/** A time in 0 <= ms < `withinMs` that is unrelated to those of the neighbouring orders. */
export const scatter = (order: number, withinMs: number): number =>
  Number.parseInt(toHex(`due ${order}`).slice(0, 12), 16) % withinMs;

/** Submits `count` orders, or fewer if the state gets full. Returns how many were accepted. */
export async function submitOrders(
  count: number,
  submit: (order: number) => Promise<unknown>,
): Promise<number> {
  let [next, accepted] = [0, 0];
  const call = async (): Promise<void> => {
    try {
      for (; next < count; accepted++) await submit(next++);
    } catch (error) {
      next = count;
      if ((error as { code?: string }).code !== 'stateFull') throw error;
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, call));
  return accepted;
}
