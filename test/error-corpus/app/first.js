/** The causes that the rule was developed with. Each export is one cause, or a map of several. */
import { readFile, writeFile } from 'node:fs/promises';
import { GetObjectCommand, S3Client } from '@aws-sdk/client-s3';
import axios from 'axios';
import got from 'got';
import ky from 'ky';
import nodemailer from 'nodemailer';
import pg from 'pg';
import { z } from 'zod';

const { HTTP_URL, SMTP_PORT } = process.env;
const each = (values, create) => Object.fromEntries(values.map((value) => [value, create(value)]));
const byStatus = (call) =>
  each([401, 404, 429, 503], (status) => async ({ orderId }) => {
    await call(`${HTTP_URL}/status/${status}/orders/${orderId}`);
  });

async function callApi(url) {
  const response = await fetch(url);
  if (!response.ok) throw new Error(`HTTP ${response.status} from ${url}: ${await response.text()}`);
}

async function callQuietly(url) {
  const { status } = await fetch(url);
  throw Object.assign(new Error('the request was not accepted'), { statusCode: status });
}

async function query(text, values) {
  const client = new pg.Client();
  await client.connect();
  try {
    await client.query('create temp table users (email text unique, age int not null default 0)');
    await client.query(text, values);
  } finally {
    await client.end();
  }
}

const sendMail = (to) =>
  nodemailer
    .createTransport({ host: '127.0.0.1', port: SMTP_PORT })
    .sendMail({ from: 'shop@example.com', to, text: 'Hello' });

function charge({ email, customer }, problem) {
  if (problem === 'declined') throw new Error(`the card of ${email} was declined`);
  if (problem === 'closed') throw new Error(`the account of ${email} is closed`);
  throw new Error(`no plan for customer ${customer}`);
}

export const handlers = {
  axios: byStatus(axios.get),
  got: byStatus((url) => got(url, { retry: { limit: 0 } })),
  ky: byStatus((url) => ky(url, { retry: 0 })),
  wrapper: byStatus(callApi),
  property: byStatus(callQuietly),
  fetch: {
    refused: async ({ orderId }) => await fetch(`http://127.0.0.1:2/${orderId}`),
    reset: async ({ orderId }) => await fetch(`${HTTP_URL}/reset/${orderId}`),
    timeout: async () => await fetch(`${HTTP_URL}/hang`, { signal: AbortSignal.timeout(50) }),
    html: async () => await (await fetch(`${HTTP_URL}/html`)).json(),
  },
  s3: each(['NoSuchKey', 'NoSuchBucket', 'AccessDenied', 'SlowDown'], (code) => async ({ orderId }) => {
    const credentials = { accessKeyId: 'id', secretAccessKey: 'secret' };
    const options = { endpoint: `${HTTP_URL}/s3`, forcePathStyle: true, maxAttempts: 1 };
    const client = new S3Client({ ...options, credentials, region: 'eu-west-1' });
    await client.send(new GetObjectCommand({ Bucket: code, Key: orderId }));
  }),
  pg: {
    duplicate: ({ email }) => query('insert into users (email) values ($1), ($1)', [email]),
    type: ({ customer }) => query('insert into users (age) values ($1)', [customer]),
    table: () => query('select * from invoices'),
  },
  mail: {
    unknown: ({ email }) => sendMail(email),
    full: ({ email }) => sendMail(`full.${email}`),
  },
  fs: {
    missing: async ({ orderId }) => await readFile(`/nowhere/${orderId}.pdf`),
    full: async ({ orderId }) => await writeFile('/dev/full', orderId),
  },
  zod: ({ n, email }) =>
    z.object({ age: z.number(), email: z.email() }).parse({ age: 'x', email: n % 2 ? email : n }),
  longZod: ({ n }) => z.array(z.number()).parse(Array(n === 0 ? 200 : n).fill('x')),
  json: ({ n, customer }) => JSON.parse([`<p>${customer}`, '', `{"a":"${customer}`, '{a}'][n % 4]),
  charge: each(['declined', 'closed', 'plan'], (problem) => (input) => charge(input, problem)),
  bug: each(['address', 'total'], (name) => (input) => input.order[name]),
  wrapped: each(['/nowhere', '/'], (path) => async ({ orderId }) => {
    await readFile(path).catch((cause) => {
      throw new Error(`order ${orderId} was not exported at ${new Date()}`, { cause });
    });
  }),
  aggregate: each([404, 503], (status) => async ({ n }) => {
    await Promise.any(Array.from({ length: n + 1 }, () => axios(`${HTTP_URL}/status/${status}`)));
  }),
  thrown: {
    string: ({ email }) => Promise.reject(`${email} has unsubscribed`),
    undefined: () => Promise.reject(),
    quota: ({ n }) => Promise.reject({ code: 'QUOTA', message: `${n} too many` }),
    locked: ({ n }) => Promise.reject({ code: 'LOCKED', message: `${n} too many` }),
    ...byStatus(async (url) => Promise.reject(await fetch(url))),
  },
  timeout: (_, { signal }) => new Promise((resolve) => signal.addEventListener('abort', resolve)),
};

const python = (code) => (input) => [
  'python3',
  '-c',
  `import sys\n${'\n'.repeat(input.n)}print('loading', sys.argv[1])\ndef load(name):\n  ${code}\nload(sys.argv[1])`,
  input.customer,
];
const shell = (script) => (input) => ['sh', '-c', script, 'sh', input.customer, input.orderId];
const node = (script) => (input) => ['node', '--max-old-space-size=16', '-e', script, input.email];

/** Each returns the command line of a program. */
export const programs = {
  python: {
    key: python('return {}[name]'),
    file: python('open("/nowhere/" + name)'),
    value: python('raise ValueError("no price for " + name)'),
  },
  node: {
    type: node('null.total'),
    thrown: node('throw new RangeError("no seat for " + process.argv[1])'),
    heap: node('for (const all = []; ; ) all.push({ all })'),
  },
  shell: {
    missing: shell('cat /nowhere/$2'),
    directory: shell('cat /'),
    silent3: shell('exit 3'),
    silent4: shell('exit 4'),
    killed: shell('echo copying for $1; kill -KILL $$'),
    segfault: shell('echo copying for $1; kill -SEGV $$'),
  },
};
