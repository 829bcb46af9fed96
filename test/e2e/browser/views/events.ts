import type { Test } from '../../../support/exact-tap.ts';
import type { Demo } from '../demo.ts';

/** The page of events, which the overview links to. */
export default async (t: Test, demo: Demo): Promise<void> => {
  await demo.client.queues.pause('archive');
  await demo.client.queues.resume('archive');

  const page = await demo.open('read', '/');
  await page.getByRole('link', { name: 'More events' }).press('Enter');
  await page.getByRole('heading', { name: 'Events', level: 1 }).waitFor();
  await page.getByRole('listitem').filter({ hasText: 'Queue archive is paused' }).waitFor();
  await demo.inspect(t, page, 'events');
};
