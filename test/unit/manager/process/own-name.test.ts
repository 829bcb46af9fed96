/** Where a manager listens if it is given a name that leads to a loopback address. */
import dns from 'node:dns/promises';
import { syncBuiltinESMExports } from 'node:module';
import { hostname } from 'node:os';
import { type ManagerOptions, parseManagerOptions } from '../../../../src/manager/options.js';
import { widenListenAddresses } from '../../../../src/manager/own-name.js';
import t from '../../../exact-tap.js';
import { memoryLogger } from '../process-helpers.js';

const WILDCARD = /^(::|0\.0\.0\.0)$/;

/** Returns the host on which the API listens, if every name leads to `address`. */
async function findApiHost(host: string, address: string, flags: ManagerOptions): Promise<string> {
  Object.assign(dns, { lookup: async () => ({ address, family: 4 }) });
  syncBuiltinESMExports();

  const options = { name: 'm1', dataDir: './data', listen: `${host}:7101`, ...flags };
  const { settings } = parseManagerOptions(options);
  return (await widenListenAddresses(settings, memoryLogger())).listen.api.host;
}

t.test(
  "with TLS, a manager listens on all addresses instead of its machine's own name",
  async (t) => {
    const tls = { tls: true };
    t.match(await findApiHost('m1.test', '127.0.1.1', tls), WILDCARD);
    t.match(await findApiHost(`${hostname()}.test`, '127.0.0.1', tls), WILDCARD);

    t.equal(await findApiHost('m1.test', '10.0.0.1', tls), 'm1.test');
    t.equal(await findApiHost('m1.test', '127.0.0.1', tls), 'm1.test', 'an alias of localhost');
    t.equal(await findApiHost('127.0.1.1', '127.0.1.1', tls), '127.0.1.1');
  },
);

t.test('without TLS, a manager never listens on more addresses than it was given', async (t) => {
  t.equal(await findApiHost('m1.test', '127.0.1.1', { insecure: true }), 'm1.test');
});
