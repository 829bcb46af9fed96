import type { Test } from 'tap';
import type { Demo } from '../demo.js';

export default async (t: Test, demo: Demo): Promise<void> => {
  const page = await demo.open('admin', '/schedules');
  await page.getByText('nightly-report').first().waitFor();
  await demo.inspect(t, page, 'schedules');
};
