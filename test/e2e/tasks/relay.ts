/** Relays each port of the arguments to the unix socket with that name in a folder. */
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';

const [folder = '', ...ports] = process.argv.slice(2);
for (const port of ports)
  createServer((near) => pipeline(near, connect(join(folder, port)), near, () => {})).listen(
    Number(port),
    '127.0.0.1',
  );
process.stdout.write('ready\n');
process.stdin.resume().on('end', () => process.exit());
