/** Fields of services, and states of the application `shop`, that several files of tests need. */

import { release, runs, UPDATE } from './shop.ts';
import { StateShop } from './state-shop.ts';

export const PORT = { ports: [{ name: 'http', static: 8080 }] };
export const EXCLUSIVE = { exclusive: true };
export const NO_SURGE = { update: { ...UPDATE, maxSurge: 0 } };
export const WITH_KEY = { secrets: ['KEY'] };

export const STUCK = release('v2', { web: runs('slow') });

/** An application at v1, whose deployment of v2 is complete except for `web`. */
export async function openStuck(): Promise<StateShop> {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(STUCK);
  return shop;
}

/** An application that is going back from v2 to v1. v2 has added the service `mail`. */
export async function openInRollback(v1 = release('v1')): Promise<StateShop> {
  const shop = await StateShop.open();
  shop.setSecret('value');
  await shop.deploy(v1);
  await shop.deploy(release('v2', { mail: runs('v2') }));
  await shop.beginRollback();
  return shop;
}

/** An application whose service `mail` has never worked, and whose other parts are at v1. */
export async function openWithBrokenMail(mail = runs('crash')): Promise<StateShop> {
  const shop = await StateShop.open();
  shop.recordsDeployments = false;
  await shop.begin(release('v1', { mail }));
  shop.recordsDeployments = true;
  return shop;
}

/** Deploys a file in which `web` stays slow. Returns whether a crash of `worker` then counts. */
export async function countsCrash(shop: StateShop, services: object): Promise<boolean> {
  await shop.begin(release('v2', { web: runs('slow'), ...services }));
  return countsCrashNow(shop);
}

export function countsCrashNow(shop: StateShop): boolean {
  shop.crash(`v${shop.service('shop.worker').version}@n1`, 'shop.worker');
  return shop.latest.failure?.serviceId === 'shop.worker';
}
