/** Real S3-compatible stores for the tests: MinIO and Garage, from conda-forge. */
import { execFile, spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import {
  CreateBucketCommand,
  ListMultipartUploadsCommand,
  paginateListObjectsV2,
  S3Client,
} from '@aws-sdk/client-s3';
import type { StoreAddress, StoreCredentials } from '../../../src/model/backups/store.ts';
import { end, freePorts, remove, type Started, start, temporary, waitFor } from '../processes.ts';

export const STORE_KINDS = ['minio', 'garage'] as const;
export type StoreKind = (typeof STORE_KINDS)[number];

export const BUCKET = 'backups';
const REGION = 'eu-test-1';
/** Garage accepts only keys of this form. */
const CREDENTIALS: StoreCredentials = {
  accessKeyId: `GK${'0123456789ab'.repeat(2)}`,
  secretAccessKey: 'c0ffee42'.repeat(8),
};
const START_MS = 60_000;

export interface TestStore {
  /** The prefix `production` in an empty bucket. */
  readonly address: StoreAddress & { readonly endpoint: string };
  readonly credentials: StoreCredentials;
  /** The credentials and the region, as the command line reads them. */
  readonly env: Readonly<Record<string, string>>;
  /** A client that shares no code with the product, for looking at the bucket and for damaging it. */
  readonly s3: S3Client;
  /** Runs a command of Garage's own command line. Only for that kind of store. */
  garage(...args: string[]): Promise<unknown>;
  /** The keys in the bucket, sorted. */
  listKeys(prefix?: string): Promise<string[]>;
  /** The number of unfinished multipart uploads to this key. */
  countUploads(key: string): Promise<number>;
}

/** For tap's option `skip`: false if the program is installed, and otherwise the reason. */
export const skipWithout = (program: StoreKind | 'age-keygen'): string | false =>
  spawnSync('sh', ['-c', `command -v ${program}`]).status !== 0 && `${program} is not installed`;

/** Starts a store that the test's teardown stops and deletes. */
export async function startStore(
  t: { teardown(stop: () => Promise<void>): unknown },
  kind: StoreKind,
  { host = '127.0.0.1' }: { readonly host?: string } = {},
): Promise<TestStore> {
  const directory = temporary(kind);
  const [port, otherPort] = (await freePorts(2)) as [number, number];
  const endpoint = `http://${host}:${port}`;
  const s3 = new S3Client({
    endpoint,
    region: REGION,
    credentials: { ...CREDENTIALS },
    forcePathStyle: true,
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
  });

  const server = (kind === 'minio' ? startMinio : startGarage)(
    directory,
    `${host}:${port}`,
    otherPort,
  );
  t.teardown(async () => {
    s3.destroy();
    await end(server, 'SIGKILL');
    remove(directory);
  });

  const succeeds = (attempt: () => Promise<unknown>) =>
    waitFor(
      kind,
      () =>
        attempt().then(
          () => true,
          () => null,
        ),
      START_MS,
      server.said,
    );
  const garage = (...args: string[]) =>
    promisify(execFile)('garage', ['-c', join(directory, 'garage.toml'), ...args]);

  if (kind === 'minio') await succeeds(() => s3.send(new CreateBucketCommand({ Bucket: BUCKET })));
  else {
    await succeeds(() => garage('status'));
    const [node = ''] = (await garage('node', 'id', '-q')).stdout.split('@');
    await garage('layout', 'assign', '-z', 'here', '-c', '10G', node);
    await garage('layout', 'apply', '--version', '1');
    await succeeds(() => garage('bucket', 'create', BUCKET));
    await garage('key', 'import', '--yes', CREDENTIALS.accessKeyId, CREDENTIALS.secretAccessKey);
    await garage('bucket', 'allow', '--read', '--write', BUCKET, '--key', CREDENTIALS.accessKeyId);
  }

  return {
    address: { to: `s3://${BUCKET}/production`, endpoint, region: REGION },
    credentials: CREDENTIALS,
    env: {
      AWS_ACCESS_KEY_ID: CREDENTIALS.accessKeyId,
      AWS_SECRET_ACCESS_KEY: CREDENTIALS.secretAccessKey,
      AWS_REGION: REGION,
    },
    s3,
    garage,
    async listKeys(prefix = '') {
      const keys: string[] = [];
      for await (const page of paginateListObjectsV2(
        { client: s3 },
        { Bucket: BUCKET, Prefix: prefix },
      ))
        keys.push(...(page.Contents ?? []).map(({ Key = '' }) => Key));
      return keys.sort();
    },
    async countUploads(key) {
      const { Uploads = [] } = await s3.send(
        new ListMultipartUploadsCommand({ Bucket: BUCKET, Prefix: key }),
      );
      return Uploads.length;
    },
  };
}

function startMinio(directory: string, address: string, consolePort: number): Started {
  const flags = ['--address', address, '--console-address', `127.0.0.1:${consolePort}`];
  return start(
    'minio',
    ['server', ...flags, '--certs-dir', join(directory, 'certs'), join(directory, 'data')],
    {
      env: {
        ...process.env,
        MINIO_ROOT_USER: CREDENTIALS.accessKeyId,
        MINIO_ROOT_PASSWORD: CREDENTIALS.secretAccessKey,
        MINIO_SITE_REGION: REGION,
        MINIO_BROWSER: 'off',
        MINIO_UPDATE: 'off',
      },
    },
  );
}

function startGarage(directory: string, address: string, rpcPort: number): Started {
  const file = join(directory, 'garage.toml');
  writeFileSync(
    file,
    `metadata_dir = "${directory}/meta"
data_dir = "${directory}/data"
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:${rpcPort}"
rpc_public_addr = "127.0.0.1:${rpcPort}"
rpc_secret = "${'ab'.repeat(32)}"

[s3_api]
s3_region = "${REGION}"
api_bind_addr = "${address}"
`,
  );
  return start('garage', ['-c', file, 'server'], { env: { RUST_LOG: 'warn' } });
}
