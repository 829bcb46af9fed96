/** A submit that is acknowledged while an earlier task is being cancelled must get its work done. */
import { SkipError } from '../../../../src/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { raise, start } from '../../../support/sdk/step-cluster.ts';

const unique = { key: 'k', onConflict: 'ignore' } as const;
const run = (input: string) => ({ type: 'handler', name: 'main', input }) as const;

/** The handler takes five seconds, even after a cancel. */
async function startSlow(t: Test) {
  const story = await start(t);
  await story.deploy(async (input) => {
    story.log.push(`begin ${input}`);
    await story.cluster.sleep('5s');
    story.log.push(`end ${input}`);
  });
  return story;
}

type Client = Awaited<ReturnType<typeof start>>['client'];
type Submit = (client: Client, id: string) => Promise<unknown>;

const asTask: Submit = (client, id) => client.submit({ id, run: run(id), unique });
const asCoalesced: Submit = (client, id) =>
  client.submit({ id, run: run(id), unique: { ...unique, onConflict: 'coalesce' } });
const asArray: Submit = (client, id) =>
  client.submit({ id, run: run(id), unique, array: { from: 1, to: 1 } });
const asMember: Submit = (client, id) =>
  client.workflows.submit({ id, tasks: [{ id: 'member', run: run(id), unique }] });

const PAIRS: Record<string, [cancelled: Submit, next: Submit]> = {
  'a task follows a cancelled task': [asTask, asTask],
  'a task with coalesce follows a cancelled task': [asTask, asCoalesced],
  'an array follows a cancelled array': [asArray, asArray],
  'a task follows the member of a cancelled workflow': [asMember, asTask],
  'a member follows a cancelled task': [asTask, asMember],
};

for (const [title, [submitFirst, submitNext]] of Object.entries(PAIRS))
  t.test(title, async (t) => {
    const { cluster, client, log } = await startSlow(t);
    await submitFirst(client, 'a');
    await cluster.advance('1s');
    await client.cancel('a');
    await submitNext(client, 'b');
    await cluster.advance('1m');

    t.same(log, ['begin a', 'end a', 'begin b', 'end b']);
    t.equal((await client.getTask('b')).state, 'succeeded');
  });

t.test('the id of a task that is being cancelled is refused', async (t) => {
  const { cluster, client } = await startSlow(t);
  await asTask(client, 'a');
  await cluster.advance('1s');
  await client.cancel('a');

  await t.rejects(asTask(client, 'a'), { code: 'taskFinished' });
});

t.test('a skipped task still throttles for its ttl', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  await submit(raise(new SkipError()), { unique: { ...unique, ttl: '1h' } });
  t.equal(await outcomeAfter('1m'), 'cancelled');

  t.match(await asTask(client, 'b'), { id: 'main', existing: true });
});
