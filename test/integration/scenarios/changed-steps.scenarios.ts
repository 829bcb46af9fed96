/** Deploys that change the steps of a handler while its tasks are halfway through. */
import type { HandlerContext } from '../../../src/index.ts';
import { type Application, range, type Scenario } from './scenario.ts';

interface Tools extends Pick<HandlerContext, 'step' | 'sleep' | 'runChildren'> {
  /** A step that must have its effect once. */
  work(name: string): Promise<void>;
}
type Code = (tools: Tools) => Promise<unknown>;

/** Runs the named steps in turn. `rest` is a sleep of ten minutes, during which the deploy comes. */
const inTurn =
  (names: string): Code =>
  async ({ work, sleep }) => {
    for (const name of names.split(' ')) await (name === 'rest' ? sleep(name, '10m') : work(name));
  };

const CHANGES: Record<string, readonly [before: Code, after: Code]> = {
  'adds a step that the tasks have yet to reach': [
    inTurn('charge rest ship'),
    inTurn('charge rest check ship mail'),
  ],
  'adds a step just before the wait': [inTurn('charge rest ship'), inTurn('charge mail rest ship')],
  'renames a step that the tasks have yet to reach': [
    inTurn('charge rest ship'),
    inTurn('charge rest send'),
  ],
  'removes finished steps': [
    inTurn('check reserve charge mail rest ship'),
    inTurn('reserve charge rest ship'),
  ],
  'reorders finished steps': [
    inTurn('check reserve charge rest ship'),
    inTurn('charge check reserve rest ship'),
  ],
  'adds a step beside a finished step': [
    inTurn('reserve charge rest ship'),
    async (tools) => {
      await Promise.all([tools.work('reserve'), tools.work('check')]);
      await inTurn('charge rest ship')(tools);
    },
  ],
  'replaces one of two parallel steps': [
    async (tools) => {
      await Promise.all([tools.work('mail'), tools.work('charge')]);
      await inTurn('rest ship')(tools);
    },
    async (tools) => {
      await Promise.all([tools.work('text'), tools.work('charge')]);
      await inTurn('rest ship')(tools);
    },
  ],
  'turns a finished step into children with a new name': [
    inTurn('label charge rest ship'),
    async (tools) => {
      await tools.runChildren('labels', [{ name: 'print' }]);
      await inTurn('charge rest ship')(tools);
    },
  ],
  'inserts a step before a finished step, and says so if its release has the option': [
    inTurn('charge rest ship'),
    async (tools) => {
      await tools.work('added check');
      await inTurn('charge rest ship')(tools);
    },
  ],
};

/** `added` came with 0.15.0, and an earlier release refuses the option. */
const knowsAdded = async ({ client }: Application): Promise<boolean> =>
  (await client.cluster.get()).clusterVersion.number >= 12;

async function toHandlers(app: Application, code: Code) {
  const added = (await knowsAdded(app)) ? { added: true } : {};
  return app.sdk.defineHandlers({
    print: () => {},
    order: (id: number, { step, sleep, runChildren }) => {
      const work = (name: string) =>
        step(name, () => app.effect(`${name} ${id}`), name.startsWith('added') ? added : {});
      return code({ step, sleep, runChildren, work });
    },
  });
}

export const scenarios: Scenario[] = [
  ...Object.entries(CHANGES).map(
    ([change, [before, after]]): Scenario => ({
      name: `changed steps: a deploy ${change}`,
      max: { longestSeconds: 601 },
      async run(app) {
        await app.startWorkers(1, { handlers: await toHandlers(app, before) });
        for (const id of range(2)) await app.client.submit('order', id);
        await app.cluster.advance('1m');

        await app.deploy({ handlers: await toHandlers(app, after) });
        await app.finish('11m');
      },
    }),
  ),
  {
    name: 'changed steps: a query outside the steps fails once, and a catch reports that in a step',
    max: { longestSeconds: 2 },
    async run({ sdk, client, effect, startWorkers, finish }) {
      const handlers = sdk.defineHandlers({
        async order(_: null, { step, attempt }) {
          try {
            if (attempt === 1) throw new Error('ECONNRESET');
          } catch (error) {
            await step('notify', () => effect('notify'));
            throw error;
          }
          await step('charge', () => effect('charge'));
        },
      });

      await startWorkers(1, { handlers });
      await client.submit('order', null);
      await finish('1m');
    },
  },
  {
    name: 'changed steps: parallel branches reach their steps in another order after a crash',
    max: { longestSeconds: 3 },
    async run({ sdk, cluster, client, effect, startWorkers, crash, finish }) {
      const toHandlers = (delays: readonly number[]) =>
        sdk.defineHandlers({
          mail: (_: null, { step }) =>
            Promise.all(
              delays.map(async (delay, user) => {
                await cluster.sleep(delay);
                await step(`mail ${user}`, () => effect(`mail ${user}`));
              }),
            ),
        });

      await startWorkers(1, { handlers: toHandlers([100, 200, 60_000]) });
      await client.submit('mail', null);
      await cluster.advance('1s');
      await crash({ handlers: toHandlers([300, 200, 100]) });
      await finish('1m');
    },
  },
];
