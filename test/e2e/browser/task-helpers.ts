import type { Locator, Page } from 'playwright-core';
import type { QuorateClient } from '../../../src/client/index.ts';

export const handler = (name: string, input: unknown = null) => ({
  type: 'handler' as const,
  name,
  input,
});

export const button = (page: Page, name: string): Locator =>
  page.getByRole('button', { name, exact: true });

export const isAbsent = async (locator: Locator): Promise<boolean> => (await locator.count()) === 0;

/** Cancels and deletes the tasks with a label. */
export async function deleteTasks(client: QuorateClient, label: string): Promise<void> {
  const ids = new Set<string>();
  for await (const { id } of client.listTasks({ label })) ids.add(id);

  const remove = async (id: string): Promise<void> => {
    // It may have finished.
    await client.cancel(id).catch(() => {});
    await client.waitFor(id);
    await client.deleteTask(id);
  };
  await Promise.all([...ids].map(remove));
}

/** A promise that the test resolves, to hold a request back. */
export function createGate(): { readonly opened: Promise<void>; open(): void } {
  let open = (): void => {};
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { opened, open };
}
