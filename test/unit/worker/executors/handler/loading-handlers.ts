/** A module whose import a test controls, through the file that the URL's parameter `file` names. */

import { existsSync, readFileSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
import { defineHandlers } from '../../../../../src/worker/index.ts';

const file = new URL(import.meta.url).searchParams.get('file') as string;
const read = (): string => (existsSync(file) ? readFileSync(file, 'utf8') : '');
while (read() === 'wait') await setTimeout(10);
if (read() === 'throw') throw new Error('the database is down');

export default defineHandlers({
  echo: (input: unknown) => input,
  exit: () => process.exit(3),
  holds: () => new Promise(() => {}),
});
