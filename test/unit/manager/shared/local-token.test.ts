/** When a port asks for its local token. e2e/access/local-tokens.test.ts has the files and clients. */
import { Socket } from 'node:net';
import { LocalToken } from '../../../../src/manager/shared/local-token.ts';
import { createApiUsers, createPeerUsers } from '../../../../src/manager/shared/local-users.ts';
import { RULES, UNSET_VERSION } from '../../../../src/model/versions.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import t from '../../../support/exact-tap.ts';

const ON_MACOS = true;

t.test('callers of the previous release are admitted until the upgrade is finished', async (t) => {
  const state = { version: UNSET_VERSION };
  const ports = [createApiUsers, createPeerUsers].map(
    (create) => create({}, () => state, systemClock, ON_MACOS) as LocalToken,
  );
  const admitsAt = (number: number): boolean[] => {
    state.version = { ...UNSET_VERSION, number };
    return ports.map((port) => port.accepts(undefined));
  };

  t.same(admitsAt(UNSET_VERSION.number), [false, true], 'an empty manager');
  t.same(admitsAt(RULES.localTokens - 1), [true, true]);
  t.same(admitsAt(RULES.localTokens), [false, false]);
});

t.test('a caller that may have looked for the file too early is told to try again', async (t) => {
  let nowMs = 0;
  const token = new LocalToken(() => true, { ...systemClock, nowMs: () => nowMs });
  const call = () => token.admit(new Socket(), { authorization: 'Bearer old' });

  await t.rejects(call(), { code: 'overloaded' });
  token.publish([]);
  await t.rejects(call(), { code: 'overloaded' });
  nowMs = 1000;
  await t.rejects(call(), { code: 'permissionDenied' });
});
