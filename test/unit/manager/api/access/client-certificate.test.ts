/**
 * Who is admitted with a certificate. The certificates are real, but there is no handshake, so each
 * check of the manager can be met alone. tls.slow.test.ts has real connections.
 */
import { generateKeyPairSync, X509Certificate } from 'node:crypto';
import { TLSSocket } from 'node:tls';
import {
  createCa,
  issueCertificate,
  keyFingerprint,
} from '../../../../../src/manager/keys/certificates.ts';
import type { Caller } from '../../../../../src/manager/shared/roles.ts';
import type { CertificateSubject } from '../../../../../src/protocol/certificate-subject.ts';
import { routes } from '../../../../../src/protocol/routes.ts';
import { systemRandom } from '../../../../../src/shared/random.ts';
import t from '../../../../support/exact-tap.ts';
import { CLUSTER_ID, createToken, Gatekeeper, needing } from './gatekeeper.ts';

const ISSUED_AT = new Gatekeeper().clock.wallMs();
const CA = createCa(systemRandom, CLUSTER_ID, ISSUED_AT, null);
const OTHER_CA = createCa(systemRandom, CLUSTER_ID, ISSUED_AT, null);
const { publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
const KEY = keyFingerprint(publicKey);
const JOIN_TOKEN = createToken('worker', { queues: ['shop'] }).token;
const WORKER = needing('worker');

function issue(holder: Partial<CertificateSubject>, ca = CA): X509Certificate {
  const pem = issueCertificate(systemRandom, ca, {
    holder: { clusterId: CLUSTER_ID, kind: 'worker', name: 'n1', token: JOIN_TOKEN.id, ...holder },
    publicKey: publicKey.export({ type: 'spki', format: 'pem' }) as string,
    hosts: [],
    nowMs: ISSUED_AT,
  });
  return new X509Certificate(pem);
}

const issueToManager = (id: number) => issue({ kind: 'manager', name: `${id}`, token: '' });
const OF_WORKER = issue({});
const OF_MANAGER = issueToManager(2);

/** A connection with this certificate. `authorized` is the verdict of the handshake. */
const connect = (certificate: X509Certificate | undefined, authorized = true): TLSSocket =>
  Object.assign(Object.create(TLSSocket.prototype), {
    authorized,
    getPeerX509Certificate: () => certificate,
  });

/** A manager whose state has no CAs yet, and in which `OF_WORKER` owns the node n1. */
function start(): Gatekeeper {
  const manager = new Gatekeeper({ cas: [CA] });
  manager.setOwner('n1', JOIN_TOKEN, KEY);
  return manager;
}

const judge = (manager: Gatekeeper, certificate: X509Certificate, header?: string) =>
  manager.judge(WORKER, header, connect(certificate));

/** The header with which a follower would forward the worker of n1, with some fields changed. */
function forward(fields: Partial<Record<keyof Caller, unknown>> = {}): string {
  const caller = { role: 'worker', boundTo: 'n1', token: JOIN_TOKEN.id, key: KEY, ...fields };
  return `Quorate ${Buffer.from(JSON.stringify(caller)).toString('base64url')}`;
}

t.test('a certificate names the caller, unless the request has a token', async (t) => {
  const manager = start();

  t.equal(await judge(manager, OF_WORKER), 'worker n1');
  t.equal(await judge(manager, OF_MANAGER), 'manager m2');
  t.equal(await judge(manager, issue({ clusterId: 'c2' }), manager.console.header), 'console');
  t.equal(await manager.judge(WORKER, undefined, connect(undefined)), 'tokenMissing');
  t.equal(await manager.judge(WORKER), 'tokenMissing');
  t.equal(manager.reads, 0);
});

t.test(
  "a worker's certificate has the scope of its join token, and a manager's none",
  async (t) => {
    const manager = start();
    manager.setOwner('2', JOIN_TOKEN, KEY);
    const getQueues = async (certificate: X509Certificate) =>
      (await manager.authorizer.admit(WORKER, undefined, connect(certificate))).queues;

    t.same(await getQueues(OF_WORKER), ['shop']);
    t.equal(await getQueues(OF_MANAGER), undefined, 'even if a node is named like its server id');
  },
);

t.test('a certificate must come from a CA that the state trusts now', async (t) => {
  const manager = start();
  const ofOtherCa = issue({}, OTHER_CA);
  const judgeUnverified = (certificate: X509Certificate) =>
    manager.judge(WORKER, undefined, connect(certificate, false));

  t.equal(await judge(manager, issue({ clusterId: 'c2' })), 'certificateUntrusted');
  t.equal(await judgeUnverified(ofOtherCa), 'certificateUntrusted');
  t.equal(await judgeUnverified(OF_WORKER), 'worker n1');
  t.equal(manager.reads, 0, 'a stranger cannot make the manager ask the leader');

  const openConnection = connect(OF_WORKER);
  t.equal(await manager.judge(WORKER, undefined, openConnection), 'worker n1');
  t.equal(await judge(manager, ofOtherCa), 'certificateUntrusted');

  manager.onRead = () => Object.assign(manager.state.access, { cas: [OTHER_CA] });
  t.equal(await judge(manager, ofOtherCa), 'worker n1');
  t.equal(await manager.judge(WORKER, undefined, openConnection), 'certificateUntrusted');
});

t.test('a certificate is valid between its dates, and can renew itself at any time', async (t) => {
  const manager = start();
  const setDate = (date: string, offsetMs: number): void => {
    manager.clock.wallOffsetMs += Date.parse(date) + offsetMs - manager.clock.wallMs();
  };
  const judgeAt = (date: string, offsetMs: number) => {
    setDate(date, offsetMs);
    return judge(manager, OF_WORKER);
  };
  const renew = (certificate: X509Certificate, header?: string) =>
    manager.judge(routes.issueCertificate, header, connect(certificate));

  t.equal(await judgeAt(OF_WORKER.validFrom, -1), 'certificateNotYetValid');
  t.equal(await judgeAt(OF_WORKER.validFrom, 0), 'worker n1');
  t.equal(await judgeAt(OF_WORKER.validTo, 0), 'worker n1');
  t.equal(await judgeAt(OF_WORKER.validTo, 1), 'certificateExpired');
  t.equal(await renew(OF_WORKER), 'worker n1');

  setDate(OF_MANAGER.validTo, 1);
  t.equal(await renew(OF_MANAGER, forward()), 'certificateExpired', 'it cannot forward a renewal');
});

t.test('a certificate ends with the membership of its holder', async (t) => {
  const manager = start();
  const admit = async (certificate: X509Certificate) =>
    manager.authorizer.admit(WORKER, undefined, connect(certificate));

  await t.rejects(admit(issueToManager(3)), { message: /manager 3 was removed from the cluster/ });
  await t.rejects(admit(issueToManager(4)), { message: /manager 4 is not a member/ });
  t.equal(await judge(manager, issueToManager(3), forward()), 'certificateUntrusted');

  manager.setOwner('n1', JOIN_TOKEN, 'the key of a new worker');
  t.equal(await judge(manager, OF_WORKER), 'certificateRevoked');
  t.equal(await judge(manager, OF_MANAGER, forward()), 'certificateRevoked');
});

t.test('only a manager forwards calls, and only those of workers and its own', async (t) => {
  const manager = start();
  const judgeForwarded = (fields: Parameters<typeof forward>[0]) =>
    judge(manager, OF_MANAGER, forward(fields));

  t.equal(await judgeForwarded({ name: 'somebody else' }), 'worker n1');
  t.equal(await judgeForwarded({ role: 'manager', boundTo: '2' }), 'manager 2');
  t.equal(await judgeForwarded({ role: 'manager', boundTo: '1' }), 'permissionDenied');
  t.equal(await judgeForwarded({ role: 'admin', boundTo: '2' }), 'tokenInvalid');
  t.equal(await judgeForwarded({ boundTo: null }), 'tokenInvalid');
  t.equal(await judge(manager, OF_MANAGER, 'Quorate nonsense'), 'tokenInvalid');
  t.equal(await judge(manager, OF_WORKER, forward()), 'tokenInvalid');
});
