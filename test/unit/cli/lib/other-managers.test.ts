/**
 * A user may give an address that no manager advertises, such as that of a proxy. The command then
 * also uses the advertised addresses, if it can reach them and they are no less secure.
 */

import { findOtherManagers } from '../../../../src/cli/lib/other-managers.ts';
import t from '../../../support/exact-tap.ts';

const ADVERTISED = ['http://10.0.0.1:7101', 'http://10.0.0.2:7101'];

/** The further addresses that a command uses, if only those in `answering` can be reached. */
function find(given: string, answering: readonly string[]): Promise<string[]> {
  const getAt = async (address: string): Promise<void> => {
    if (!answering.includes(address)) throw new Error('no connection');
  };
  return findOtherManagers({ cluster: { getAt } } as never, [given], undefined, ADVERTISED);
}

t.test('a manager that is down is kept if another one can be reached directly', async (t) => {
  t.same(await find('http://m1:7101', ADVERTISED.slice(0, 1)), ADVERTISED);
});

t.test('addresses that cannot be reached, or that would give up TLS, are left out', async (t) => {
  t.same(await find('http://proxy', []), []);
  t.same(await find('https://proxy', ADVERTISED), []);
});
