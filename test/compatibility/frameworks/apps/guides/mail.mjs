import { existsSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';

/** Ends half a second after the test has created the file `email`, so it outlasts an exit that does not wait. */
export async function sendMail(email) {
  console.log(`sending ${email}`);
  while (!existsSync(/* turbopackIgnore: true */ email)) await setTimeout(20);
  await setTimeout(500);
  console.log(`sent ${email}`);
}
