// Compresses the dependencies of a project in parts, then merges and verifies them.
// node main.mjs PROJECT OUTPUT_DIRECTORY
import { existsSync, readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { QuorateClient } from 'quorate-cluster/client';

const [project, output] = process.argv.slice(2).map((path) => resolve(path));
const { packages } = JSON.parse(readFileSync(resolve(project, 'package-lock.json'), 'utf8'));
const directories = Object.keys(packages)
  .filter((path) => path.lastIndexOf('node_modules/') === 0 && !packages[path].dev)
  .map((path) => resolve(project, path))
  .filter((path) => existsSync(path));

const client = new QuorateClient({
  managers: (process.env.QUORATE_MANAGERS ?? 'http://127.0.0.1:7101').split(','),
  token: process.env.QUORATE_TOKEN,
});
const flow = client.workflow();
const parts = directories.map((path) => flow.add('compress', { directories: [path], output }));
const merge = flow.add('merge', { output }, { dependsOn: parts });
const verify = flow.add('verify', { directories }, { dependsOn: [merge] });
await flow.submit();
console.log(`submitted ${flow.id}`);
const { path, sha256 } = await verify.result();
console.log(`${path} holds ${parts.length} packages, sha256 ${sha256}`);
await client.close();
