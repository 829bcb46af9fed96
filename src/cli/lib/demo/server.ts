/**
 * The program of the demo's services. The release with NEW_PAYMENTS lacks a setting, and crashes.
 */
import { createServer } from 'node:http';

const { RELEASE, NEW_PAYMENTS, PAYMENTS_URL, QUORATE_PORT_HTTP } = process.env;
process.stdout.write(`starting release ${RELEASE}\n`);
if (NEW_PAYMENTS !== undefined && PAYMENTS_URL === undefined)
  throw new Error('PAYMENTS_URL is not set');

createServer((_, response) => response.end(`release ${RELEASE}\n`)).listen(
  Number(QUORATE_PORT_HTTP),
  '127.0.0.1',
  () => process.stdout.write(`listening on port ${QUORATE_PORT_HTTP}\n`),
);
process.on('SIGTERM', () => process.exit(0));
