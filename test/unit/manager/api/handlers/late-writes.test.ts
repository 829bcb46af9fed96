/**
 * Which stamped writes a manager refuses. test/simulation/cluster/late-requests.test.ts has whole
 * clusters.
 */
import {
  LateWrites,
  MIN_REMEMBERED_CALLS,
} from '../../../../../src/manager/api/handlers/late-writes.ts';
import {
  CALL_HEADER,
  parseStamp,
  TERM_HEADER,
  toStampHeaders,
} from '../../../../../src/protocol/late-write-headers.ts';
import t from '../../../../support/exact-tap.ts';

function createManager(role: 'leader' | 'follower' | 'candidate') {
  const leader = role === 'candidate' ? null : ({} as never);
  const writes = new LateWrites({ isLeader: role === 'leader', leader, term: 5 });
  return {
    sendInTerm: (term: number | null) =>
      writes.admit('pause', { term, call: null }, null)?.code ?? 'ok',
    sendTry: (id: string, tryNumber: number) =>
      writes.admit('pause', { term: 5, call: { id, tryNumber } }, null)?.code ?? 'ok',
  };
}

t.test('the leader accepts only its term, and a follower refuses only older terms', async (t) => {
  const terms = [null, 4, 5, 6];
  t.same(terms.map(createManager('leader').sendInTerm), ['ok', 'wrongTerm', 'ok', 'wrongTerm']);
  t.same(terms.map(createManager('follower').sendInTerm), ['ok', 'wrongTerm', 'ok', 'ok']);
  t.equal(createManager('candidate').sendInTerm(4), 'ok', 'the caller will get noLeader instead');
});

t.test('the leader refuses an earlier try, and a second copy of the same try', async (t) => {
  const { sendTry } = createManager('leader');
  t.same(
    [1, 1, 3, 2, 3, 4].map((tryNumber) => sendTry('a', tryNumber)),
    ['ok', 'outcomeUnknown', 'ok', 'outcomeUnknown', 'outcomeUnknown', 'ok'],
  );
});

t.test('the memory is bounded, and only other repeats displace a repeat', async (t) => {
  const { sendTry } = createManager('leader');
  const sendMany = (prefix: string, tryNumber: number): void => {
    for (let index = 0; index < MIN_REMEMBERED_CALLS; index++) sendTry(prefix + index, tryNumber);
  };

  sendTry('a', 2);
  for (const prefix of 'bcd') sendMany(prefix, 1);
  sendMany('e', 2);
  t.equal(sendTry('a', 1), 'outcomeUnknown');

  sendMany('f', 2);
  t.equal(sendTry('a', 1), 'ok');
});

t.test('the headers are optional, but must be well-formed', async (t) => {
  const stamp = { term: 3, call: { id: 'k3v9x2m7q8w4z6nd', tryNumber: 2 } };
  t.same(parseStamp(toStampHeaders(stamp)), stamp);
  t.equal(parseStamp({}), undefined);

  for (const header of [TERM_HEADER, CALL_HEADER]) {
    for (const text of ['', '-1', '1.5', '3, 3', `${'a'.repeat(65)}.1`])
      t.throws(() => parseStamp({ [header]: text }), { code: 'invalidRequest' });
  }
});
