/*
 * The routes for tokens, logins and certificates. `where` says which manager responds, and `scoped`
 * how a token that is limited to queues is treated (route.ts). The role `known` accepts any valid
 * token, and `certificate` accepts the token or certificate of a machine.
 */

import { ADMIN, MANAGER, PUBLIC, type Route } from './route.ts';

const LOGIN = { where: 'leader', role: 'read', scoped: 'allow', internal: true } as const;
const CERTIFICATE = { where: 'leader', role: 'certificate', scoped: 'filter' } as const;

export const accessRoutes = {
  setRecoveryKey: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/recovery-key',
    summary:
      'Set a new recovery key. Backups will encrypt the CA for this key. The cluster only receives the public half of the key',
  },
  createLogin: {
    ...LOGIN,
    method: 'POST',
    path: '/v1/login',
    summary:
      "Exchange the request's token for a dashboard credential that expires after a day. Send the credential as `authorization: Login CREDENTIAL`",
  },
  deleteLogin: {
    ...LOGIN,
    method: 'DELETE',
    path: '/v1/login',
    summary: 'End the login in the header `authorization: Login CREDENTIAL`',
  },
  whoAmI: {
    method: 'GET',
    path: '/v1/whoami',
    where: 'leader',
    role: 'known',
    scoped: 'allow',
    summary: 'Get the name and role of the token that makes this request',
  },
  getCa: {
    ...PUBLIC,
    path: '/v1/ca',
    summary:
      "Get the certificates of this cluster's CAs, newest last. Compare their fingerprints before you trust them",
  },
  issueCertificate: {
    ...CERTIFICATE,
    method: 'POST',
    path: '/v1/certificates',
    preview: true,
    summary: 'Issue or renew the certificate of a worker or manager',
  },
  createNodeToken: {
    ...CERTIFICATE,
    method: 'POST',
    path: '/v1/node-tokens',
    preview: true,
    summary:
      'Claim a node with a secret instead of a certificate, for a worker behind a proxy. The worker then sends `authorization: Node NODE SECRET`',
  },
  recordCertificate: {
    ...MANAGER,
    method: 'POST',
    path: '/v1/certificates/self-issued',
    summary: 'A manager reports a certificate that it issued to itself, for the audit log',
  },
  rotateCa: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/ca',
    summary:
      'Create a new CA, which will sign all certificates from now on. Earlier CAs stay trusted until they are removed',
  },
  pruneCa: {
    ...ADMIN,
    method: 'DELETE',
    path: '/v1/ca/previous',
    summary: 'Remove all CAs but the newest',
  },
  listTokens: {
    ...ADMIN,
    method: 'GET',
    path: '/v1/tokens',
    summary: 'List the tokens of the cluster, without their secrets',
  },
  createToken: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/tokens',
    summary: "Create a token. The token's secret text appears only in this response",
  },
  createAgentToken: {
    ...MANAGER,
    method: 'POST',
    path: '/v1/agent-tokens',
    summary:
      "An agent replaces its own admin token. That token is valid for as long as the agent's manager is a member of the cluster",
  },
  revokeToken: {
    ...ADMIN,
    method: 'DELETE',
    path: '/v1/tokens/:id',
    summary:
      'Revoke a token, and end its logins and open streams. What the token has stored keeps running, and the response lists it. The call can be repeated for as long as anything is left',
  },
} as const satisfies Record<string, Route>;
