/**
 * The services of the application; the argument selects one. None has a graceful shutdown, so a
 * request that reaches an instance too late fails.
 */
import { lookup } from 'node:dns/promises';
import { appendFileSync, statSync } from 'node:fs';
import { createServer } from 'node:http';

const role = process.argv[2];
// Like nginx, it looks the name up only once.
const database = role === 'web' ? (await lookup('db')).address : null;

// A lost or repeated line of the database's log shows as a wrong number.
let lines = 0;
if (role === 'db') setInterval(() => console.log(`${++lines}`), 50);

async function respond(url = ''): Promise<string> {
  if (url === '/healthz' || role === 'site') return 'ok';
  if (role === 'web')
    return (await fetch(`http://${database}:5432/`, { headers: { connection: 'close' } })).text();
  appendFileSync('/data/visits', '.');
  return String(statSync('/data/visits').size);
}

createServer(({ url }, response) => {
  respond(url).then(
    (text) => response.end(text),
    (error) => response.writeHead(500).end(`${error.cause ?? error}`),
  );
}).listen(Number(process.env['QUORATE_PORT_HTTP'] ?? 5432));
