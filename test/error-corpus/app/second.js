/** Causes that were written after the rule was finished, to test it. README.md has the result. */
import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { createDecipheriv, randomBytes } from 'node:crypto';
import { promisify } from 'node:util';
import { gunzipSync } from 'node:zlib';
import Ajv from 'ajv';
import { parse as parseCsv } from 'csv-parse/sync';
import jwt from 'jsonwebtoken';
import nodemailer from 'nodemailer';
import pg from 'pg';
import superagent from 'superagent';
import YAML from 'yaml';

const { HTTP_URL, SMTP_PORT } = process.env;
const each = (values, create) => Object.fromEntries(values.map((value) => [value, create(value)]));
/** Data that a handler has read from elsewhere, and that is not in its input. */
const LOGINS = ['alice', 'bob', 'carol', 'dave'];
const PEOPLE = ['José Núñez', "Mary O'Brien", 'Li Wei', 'Jan van Dijk'];
const CITIES = ['Paris', 'New York', 'Oslo', 'São Paulo'];

class PaymentError extends Error {
  name = 'PaymentError';
}

async function request(status, path) {
  const response = await fetch(`${HTTP_URL}/status/${status}${path}`);
  throw new Error(`Could not fetch ${path} (${response.status})`);
}

async function graphql(message) {
  await fetch(`${HTTP_URL}/status/200`);
  throw new Error(`GraphQL: ${JSON.stringify([{ message, path: ['order'] }])}`);
}

export const handlers = {
  superagent: each([403, 500, 502], (status) => async ({ orderId }) => {
    await superagent.post(`${HTTP_URL}/status/${status}/${orderId}`);
  }),
  statusText: each([400, 502, 504], (status) => async () => {
    const response = await fetch(`${HTTP_URL}/status/${status}`);
    throw new Error(`Upload failed: ${response.statusText}`);
  }),
  parentheses: each([404, 429], (status) => ({ orderId }) => request(status, `/orders/${orderId}`)),
  graphql: each(['Not authorised', 'Rate limit reached'], (message) => () => graphql(message)),
  jwt: {
    expired: ({ n }) => jwt.verify(jwt.sign({ exp: 1000 + n }, 'key'), 'key'),
    signature: ({ email }) => jwt.verify(jwt.sign({ email }, 'other'), 'key'),
    malformed: ({ email }) => jwt.verify(email.replaceAll('.', ''), 'key'),
  },
  ajv: async ({ n }) => await new Ajv().compile({ $async: true, type: 'string' })(n),
  yaml: ({ n, customer }) => YAML.parse(`${'# x\n'.repeat(n)}${LOGINS[n]}: 1\n${LOGINS[n]}: ${customer}`),
  csv: {
    length: ({ n }) => parseCsv(`a,b\n${'1,2\n'.repeat(n)}1,2,3`),
    quote: ({ n }) => parseCsv(`a,b\n1,"${PEOPLE[n]}`),
  },
  zlib: ({ email }) => gunzipSync(Buffer.from(email)),
  decrypt: () => createDecipheriv('aes-128-gcm', randomBytes(16), randomBytes(12)).final(),
  url: ({ n }) => new URL(PEOPLE[n]),
  bigint: ({ n }) => BigInt(LOGINS[n]),
  recursion: function walk(input) {
    return [walk(input)];
  },
  assert: {
    equal: ({ n }) => assert.equal(LOGINS[n], 'root'),
    message: ({ n }) => assert.ok(n < 0, `stock of item ${n} must be negative`),
  },
  child: {
    async: ({ orderId }) => promisify(execFile)('ls', [`/nowhere/${orderId}`]),
    sync: ({ orderId }) => execFileSync('cat', [`/nowhere/${orderId}`], { stdio: 'pipe' }),
    missing: () => promisify(execFile)('no-such-converter'),
  },
  pg: {
    refused: () => new pg.Client({ port: 3 }).connect(),
    role: ({ n }) => new pg.Client({ user: LOGINS[n] }).connect(),
  },
  login: ({ email }) =>
    nodemailer
      .createTransport({ host: '127.0.0.1', port: SMTP_PORT, auth: { user: email, pass: 'x' } })
      .verify(),
  text: {
    login: ({ n }) => Promise.reject(new Error(`user ${LOGINS[n]} is suspended`)),
    person: ({ n }) => Promise.reject(new Error(`no contract for ${PEOPLE[n]}`)),
    city: ({ n }) => Promise.reject(new Error(`no courier in ${CITIES[n]} today`)),
    amount: ({ n }) => Promise.reject(new RangeError(`balance is €${n * 433.5 - 600}, need ${n + 1} GB`)),
    date: ({ n }) => Promise.reject(new Error(`expired on ${new Date(n * 9e9).toUTCString()}`)),
    id: ({ n }) => Promise.reject(new Error(`invoice ${[17, 404, 503, 9001][n]} was paid already`)),
    german: ({ email }) => Promise.reject(new Error(`Konto „${email}“ ist gesperrt`)),
  },
  payment: each(['card declined', 'insufficient funds'], (reason) => ({ orderId }) => {
    throw new PaymentError(`${orderId}: ${reason}`);
  }),
  provider: each(['Stripe', 'PayPal'], (name) => () => {
    throw new Error(`no credentials for ${name}`);
  }),
};

const python = (code) => ({ n }) => ['python3', '-c', code, LOGINS[n]];

export const programs = {
  python: {
    ...each([404, 503], (status) => ({ n }) => [
      'python3',
      '-c',
      `import os, urllib.request as r; r.urlopen(os.environ['HTTP_URL'] + '/status/${status}/${n}')`,
    ]),
    chained: python('import sys\ntry: int(sys.argv[1])\nexcept ValueError as e: raise RuntimeError("bad row") from e'),
    logged: python('import logging, sys\nlogging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")\nlogging.error("no quota left for %s", sys.argv[1])\nprint("done")\nsys.exit(2)'),
  },
  perl: ({ n }) => ['perl', '-e', `${'\n'.repeat(n)}die "no ledger for $ARGV[0]"`, LOGINS[n]],
  git: ({ orderId }) => ['git', 'clone', `/nowhere/${orderId}`],
  tar: ({ orderId }) => ['tar', 'xf', `/nowhere/${orderId}.tar`],
  curl: each([401, 500], (status) => ({ n }) => [
    'sh',
    '-c',
    `curl -fsS --noproxy '*' $HTTP_URL/status/${status}/${n}`,
  ]),
  psql: {
    zero: ({ n }) => ['psql', '-c', `select ${n} / 0`],
    column: ({ n }) => ['psql', '-c', `select ${'1, '.repeat(n)} total`],
  },
  notFound: () => ['no-such-converter'],
  progress: ({ n }) => ['sh', '-c', `echo syncing ${LOGINS[n]}; exit 9`],
};
