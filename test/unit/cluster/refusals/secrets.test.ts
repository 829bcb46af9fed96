import type { Command } from '../../../../src/model/command.js';
import { withOptions } from '../../../../src/model/spec.js';
import t from '../../../exact-tap.js';
import { slow } from '../../../slow.js';
import { add, cancel, job, program, putService, Story, times } from './story.js';

const id = 'shop:A';
const set = (application: string, ...values: [string, string][]): Command => ({
  type: 'setSecrets',
  application,
  values,
});
const SET = set('shop', ['A', 'one']);
const REMOVE = { type: 'removeSecret', id } as const;
const SHOP = { application: 'shop' };
const USES_A = { task: { ...program(), secrets: [id] } };
const large = (count: number) =>
  times<[string, string]>(count, (index) => [`L${index}`, 'x'.repeat(65_536)]);

t.test('a secret or version that does not exist', async () => {
  const c = new Story();
  c.refuses(REMOVE, { code: 'secretNotFound', id });
  c.refuses({ type: 'revertSecret', id, version: 1 }, { code: 'secretNotFound', id });
  c.accepts(SET).refuses({ type: 'revertSecret', id, version: 2 }, { code: 'secretConflict' });
  c.accepts(SET, { type: 'revertSecret', id, version: 1 });
  const file = { ...SHOP, parts: [], adopts: [], replace: false, secrets: [id] };
  c.refusesAfter([REMOVE], { type: 'applyManifest', ...file }, { code: 'secretUnset', id });
});

t.test('no restart or rollback without the values', async () => {
  const c = new Story().accepts(putService('shop.a', SHOP, USES_A));
  const request = { id: 'shop.a', requestId: 'r' };
  c.refuses({ type: 'restartService', ...request }, { code: 'secretUnset', id });
  c.accepts(putService('shop.a', SHOP));
  c.refuses({ type: 'rollbackService', ...request, version: 1 }, { code: 'secretUnset', id });
});

t.test('an unfinished task keeps its secret, and needs the rights of its application', async () => {
  const c = new Story().accepts(SET, add(withOptions(job('a'), { ...SHOP, secrets: [id] })));
  c.refuses(REMOVE, { code: 'secretConflict', reason: /unfinished tasks/ });
  c.refuses({ ...cancel('a'), handlersOnly: true }, { code: 'permissionDenied', usesSecret: true });
  c.accepts(putService('shop.a', SHOP, USES_A), putService('shop.b', { ...SHOP, queue: 'other' }));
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
      c.refuses({ ...command, scope }, { code: 'outOfScope' });
});

t.test('an application has a limit of its own, whatever else fills the state', async () => {
  const c = new Story()
    .accepts(add(job('a')))
    .fill()
    .accepts(SET);
  c.refuses(set('shop', ['A', 'two'], ...large(16)), { code: 'secretConflict', reason: /shop/ });
});

slow.test('so has the cluster', async () => {
  const c = new Story().accepts(...times(16, (index) => set(`a${index}`, ...large(15))));
  c.refuses(set('shop', ...large(15)), { code: 'secretConflict', reason: /the cluster/ });
});
