/**
 * Refused commands about secrets, and about the work that uses them.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `refusesAfter` puts other commands before it in the same batch.
 * `fill()` lowers the size limit so that the state is full.
 */

import type { Command } from '../../../../src/model/command.ts';
import { withOptions } from '../../../../src/model/tasks/spec.ts';
import {
  add,
  cancel,
  job,
  program,
  putService,
  Story,
  times,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

const id = 'shop:A';
const setSecrets = (application: string, ...values: [string, string][]): Command => ({
  type: 'setSecrets',
  application,
  values,
});
const SET = setSecrets('shop', ['A', 'one']);
const REMOVE = { type: 'removeSecret', id } as const;
const SHOP = { application: 'shop' };
const USES_A = { task: { ...program(), secrets: [id] } };
/** Values of 64 KiB. An application has room for 15 of them, but not for 16. */
const largeValues = (count: number) =>
  times<[string, string]>(count, (index) => [`L${index}`, 'x'.repeat(65_536)]);

t.test('a secret or version that does not exist', async () => {
  const cluster = new Story();
  cluster.refuses(REMOVE, { code: 'secretNotFound', id });
  cluster.refuses({ type: 'revertSecret', id, version: 1 }, { code: 'secretNotFound', id });

  cluster
    .accepts(SET)
    .refuses({ type: 'revertSecret', id, version: 2 }, { code: 'secretConflict' });
  cluster.accepts(SET, { type: 'revertSecret', id, version: 1 });

  const file = { ...SHOP, parts: [], adopts: [], replace: false, secrets: [id] };
  cluster.refusesAfter([REMOVE], { type: 'applyManifest', ...file }, { code: 'secretUnset', id });
});

t.test('no restart or rollback without the values', async () => {
  const cluster = new Story().accepts(putService('shop.a', SHOP, USES_A));
  const request = { id: 'shop.a', requestId: 'r' };
  cluster.refuses({ type: 'restartService', ...request }, { code: 'secretUnset', id });

  cluster.accepts(putService('shop.a', SHOP));
  cluster.refuses({ type: 'rollbackService', ...request, version: 1 }, { code: 'secretUnset', id });
});

t.test('an unfinished task keeps its secret, and needs the rights of its application', async () => {
  const cluster = new Story().accepts(SET, add(withOptions(job('a'), { ...SHOP, secrets: [id] })));
  cluster.refuses(REMOVE, { code: 'secretConflict', reason: /unfinished tasks/ });
  cluster.refuses(
    { ...cancel('a'), handlersOnly: true },
    { code: 'permissionDenied', usesSecret: true },
  );

  cluster.accepts(
    putService('shop.a', SHOP, USES_A),
    putService('shop.b', { ...SHOP, queue: 'other' }),
  );
  // Neither scope covers the whole application, because shop.b is in the queue `other`.
  for (const scope of [
    ['work', 'shop.a'],
    ['work', 'shop.*'],
  ])
    for (const command of [
      SET,
      REMOVE,
      cancel('a'),
      { type: 'removeService', id: 'shop.a' } as const,
    ])
      cluster.refuses({ ...command, scope }, { code: 'outOfScope' });
});

t.test('an application has a limit of its own, whatever else fills the state', async () => {
  const cluster = new Story()
    .accepts(add(job('a')))
    .fill()
    .accepts(SET);
  cluster.refuses(setSecrets('shop', ['A', 'two'], ...largeValues(16)), {
    code: 'secretConflict',
    reason: /shop/,
  });
});

slow.test('the secrets of the whole cluster have a limit too', async () => {
  const cluster = new Story().accepts(
    ...times(16, (index) => setSecrets(`a${index}`, ...largeValues(15))),
  );
  cluster.refuses(setSecrets('shop', ...largeValues(15)), {
    code: 'secretConflict',
    reason: /the cluster/,
  });
});
