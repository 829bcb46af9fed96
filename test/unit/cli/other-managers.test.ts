/** Which managers a command uses beside an address that no manager advertises. */

import { findOtherManagers } from '../../../src/cli/lib/other-managers.js';
import t from '../../exact-tap.js';

const listed = ['http://10.0.0.1:7101', 'http://10.0.0.2:7101'];

function find(given: string, answering: readonly string[]): Promise<string[]> {
  const getAt = async (address: string): Promise<void> => {
    if (!answering.includes(address)) throw new Error('no connection');
  };
  return findOtherManagers({ cluster: { getAt } } as never, [given], undefined, listed);
}

t.test('a manager that is down is kept if another one can be reached directly', async (t) => {
  t.same(await find('http://m1:7101', listed.slice(0, 1)), listed);
});

t.test('addresses in another network, and weaker ones, are left out', async (t) => {
  t.same(await find('http://proxy', []), []);
  t.same(await find('https://proxy', listed), []);
});
