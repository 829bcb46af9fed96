/** The engines' messages repeat the user's commands, paths and names, which must decide nothing. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { DockerClient } from '../../../../../src/worker/executors/docker/client.ts';
import { DockerApiError } from '../../../../../src/worker/executors/docker/engine/errors.ts';
import { toErrorOutcome } from '../../../../../src/worker/executors/docker/exits/error-outcome.ts';
import { isRefusedLink } from '../../../../../src/worker/executors/docker/mounts/relative-links.ts';
import { AttemptOutput } from '../../../../../src/worker/executors/output.ts';
import t from '../../../../support/exact-tap.ts';
import { folder } from '../../../../support/worker/programs.ts';

t.test("a container's failure gets its code from the engine's own words", async (t) => {
  const attempt = { docker: {} as DockerClient, id: null, image: 'a', output: new AttemptOutput() };
  for (const [message, code] of [
    ['No such image: a:latest', 'imageNotFound'],
    ['No such container: 12ab', 'containerRemoved'],
    ['failed to set up container networking: network shop not found', 'networkMissing'],
    ['unable to find network with name or ID shop: network not found', 'networkMissing'],
    ['for type "bind": bind source path does not exist: /srv/no such image', 'mountMissing'],
    ['exec: "echo \\"no such image\\"": executable file not found in $PATH', 'containerNotStarted'],
    ['crun: executable file `echo network not found` not found in $PATH', 'containerNotStarted'],
    ['exec: "./no such container": stat ./no such container: no such file', 'containerNotStarted'],
  ] as const) {
    const { result } = await toErrorOutcome(new DockerApiError(500, message), attempt);
    t.equal(result.errors?.[0]?.code, code, message);
  }
});

t.test('a path does not pass for a refused link', async (t) => {
  t.ok(isRefusedLink(new DockerApiError(500, 'openat var/run: path escapes from parent')));
  t.notOk(isRefusedLink(new DockerApiError(404, 'no file /path escapes from parent: in 12ab')));
});

// A task whose image is missing is not retried.
t.test("a broken pull is not taken for a missing image, whatever the image's name", async (t) => {
  let error = '';
  const socket = join(folder(t), 'socket');
  const server = createServer((_, response) => response.end(`${JSON.stringify({ error })}\n`));
  await once(server.listen(socket), 'listening');
  const docker = new DockerClient(socket);
  t.teardown(() => {
    docker.close();
    server.close();
  });

  for (const [message, status] of [
    ['manifest for a:1 not found: manifest unknown: manifest unknown', 404],
    ['manifest for toomanyrequests:1 not found', 404],
    ['reading manifest 1 in r.example/a: manifest unknown', 404],
    ['denied: requested access to the resource is denied', 404],
    ['unexpected status: 503 Service Unavailable: unknown', 500],
    ['Get "https://r.example/v2/acme/unknown-faces/blobs/sha256:12ab": EOF', 500],
    ['copying r.example/claims:denied: connection reset by peer', 500],
    ['dial tcp: lookup unknown.example: i/o timeout', 500],
  ] as const) {
    error = message;
    const pull = docker.images.pull('a:1', null, new AbortController().signal, () => {});
    await t.rejects(pull, { status, message });
  }
});
