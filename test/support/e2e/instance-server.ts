/**
 * An instance of a service. It listens before it is ready, and has no graceful shutdown, so any
 * request that reaches it too early or too late fails. VERSION is its response, or how it is broken.
 */
import { existsSync } from 'node:fs';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

const { VERSION, QUORATE_PORT_HTTP, QUORATE_TASK_ID, SICK_DIR, REQUIRED_HOST } = process.env;
const WARM_UP_SECONDS = 1;

process.stdout.write(`version ${VERSION} starts\n`);
if (VERSION === 'exits') throw new Error('DATABASE_URL is not set');

createServer((request, response) => {
  const { url, headers } = request;
  if (url === '/upload')
    return text(request).then(
      (body) => response.end(`${body.length} bytes`),
      () => response.destroy(),
    );
  if (url === '/crash') process.exit(3);
  if (REQUIRED_HOST !== undefined && headers.host !== REQUIRED_HOST) return response.destroy();
  const isSick = VERSION === 'neverReady' || existsSync(`${SICK_DIR}/${QUORATE_TASK_ID}`);
  response.statusCode = isSick || process.uptime() < WARM_UP_SECONDS ? 500 : 200;
  return response.end(VERSION);
}).listen(Number(QUORATE_PORT_HTTP));
