/** The dashboard's actions report what has happened, and do only what the user has meant. */
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { openBrowser } from './browser.ts';
import { beginBulk, logIn, loseResponse, region, startScene } from './scene.ts';
import { button, handler } from './task-helpers.ts';

const MAILS = Array.from({ length: 30 }, (_, at) => ({ id: `mail-${at}`, run: handler('mail') }));

t.setTimeout(900_000);

t.test('actions', { timeout: 900_000 }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  await t.test('nothing that a login has loaded outlives it', async (t) => {
    const { client, open } = await startScene(t, browser, { tokens: true });
    await client.submit('payroll', null, { id: 'secret-task', startDeadline: Date.now() + 1000 });
    const wide = await client.tokens.create({ name: 'wide', role: 'read' });
    const narrow = await client.tokens.create({ name: 'narrow', role: 'read', queues: ['mail'] });

    const page = await open('/');
    await logIn(page, wide.token);
    await region(page, 'Recent events').getByText('secret-task').waitFor();
    const otherTab = await page.context().newPage();
    await otherTab.goto(page.url());
    await region(otherTab, 'Recent events').getByText('secret-task').waitFor();

    await client.tokens.revoke(wide.id);
    await page.getByLabel('Token').waitFor();
    t.equal(await page.title(), 'Quorate');
    await logIn(page, narrow.token);
    for (const tab of [page, otherTab]) {
      await tab.getByTitle('the token "narrow"').waitFor();
      t.notMatch(await tab.locator('body').innerText(), /secret-task|payroll/);
    }
  });

  await t.test('a bulk action whose response is lost', async (t) => {
    const { client, open } = await startScene(t, browser);
    await client.submitMany(MAILS);
    const page = await open('/tasks');

    await beginBulk(page, 'Cancel');
    await button(page, 'Cancel 30 tasks').waitFor();
    await loseResponse(page, /v1\/tasks\/cancel/);
    await button(page, 'Cancel 30 tasks').click();
    await button(page, 'Close').waitFor();
    t.equal(await page.getByRole('dialog').getByRole('status').innerText(), '30 of 30 cancelled.');
    await button(page, 'Close').click();

    // This time the network stays down.
    await beginBulk(page, 'Retry');
    await button(page, 'Retry 30 tasks').waitFor();
    await loseResponse(page, /v1\/tasks\/retry/, () => page.context().setOffline(true));
    await button(page, 'Retry 30 tasks').click();
    await page.getByText('30 tasks may or may not have been retried').waitFor();
    t.notMatch(await page.getByRole('dialog').innerText(), /not changed|Failed to fetch/);
    t.equal((await client.listTasks({ state: 'pending' })).length, 30);
  });

  await t.test('single writes whose responses are lost', async (t) => {
    const { client, open } = await startScene(t, browser);
    await client.schedules.upsert('nightly', {
      every: '1d',
      overlap: 'allow',
      task: { run: handler('report') },
    });
    const page = await open('/schedules/nightly');
    await loseResponse(page, /v1\/schedules\/nightly\/\w+/);
    await button(page, 'Run now: nightly').click();
    await page.getByRole('link', { name: 'Show the new run' }).click();
    t.equal((await client.listTasks({ handler: 'report' })).length, 1, 'the schedule ran once');

    await loseResponse(page, /\/cancel$/);
    await button(page, 'Cancel').click();
    await button(page, 'Cancel: are you sure?').click();
    await page.getByRole('button', { name: 'Retry', disabled: false }).waitFor();
    t.equal(await page.getByRole('alert').count(), 0, 'a repeated cancel is no error');

    await client.services.upsert('web', { command: ['true'], replicas: 0 });
    await page.goto(new URL('/services/web', page.url()).href);
    await loseResponse(page, /\/restart$/);
    await button(page, 'Restart').click();
    await Promise.all([
      page.waitForResponse(/\/restart$/),
      button(page, 'Restart: are you sure?').click(),
    ]);
    t.equal((await client.services.get('web')).version, 2, 'the service was restarted once');
  });

  await t.test('a retry whose response is lost runs the task once more', async (t) => {
    const handlers = { fail: () => Promise.reject(new Error('no')) };
    const { client, open } = await startScene(t, browser, { handlers });
    await client.submit('fail', null, { id: 'a', maxAttempts: 1 });
    await client.waitFor('a');

    // The task has failed again when the repeat arrives.
    const page = await open('/tasks/a');
    await loseResponse(page, /\/retry/, () => client.waitFor('a'));
    await Promise.all([page.waitForResponse(/\/retry/), button(page, 'Retry').click()]);
    await client.waitFor('a');
    t.equal((await client.getTask('a')).attempts.length, 2);
  });

  await t.test('a run whose outcome is unknown is not started twice', async (t) => {
    const { client, open } = await startScene(t, browser);
    const task = { run: handler('report') };
    await client.schedules.upsert('nightly', { every: '1d', overlap: 'allow', task });
    const page = await open('/schedules/nightly');

    // The managers seem to forget a task at once, so the page must not repeat the request.
    await page.route(/v1\/leader/, async (route) => {
      const json = await (await route.fetch()).json();
      await route.fulfill({ json: { ...json, retryWindowMs: 1 } });
    });
    await loseResponse(page, /v1\/schedules\/nightly\/\w+/);
    await button(page, 'Run now: nightly').click();
    const link = page.getByRole('link', { name: 'Show the new run' });
    t.match(await page.getByRole('alert').or(link).innerText(), /outcome is unknown.*forgotten/);

    await button(page, 'Run now: nightly').click();
    await link.waitFor();
    t.equal((await client.listTasks({ handler: 'report' })).length, 1);
    await page.unrouteAll({ behavior: 'wait' });
  });

  await t.test('a double click is one click', async (t) => {
    const { client, open } = await startScene(t, browser);
    await client.submit('mail', null, { id: 'a' });
    const page = await open('/tasks/a');
    await page.clock.install();
    await button(page, 'Cancel').waitFor();

    // The page's clock stands still, so exactly 400 ms pass between the clicks.
    await page.clock.pauseAt(Date.now() + 60_000);
    await button(page, 'Cancel').dblclick();
    await page.clock.runFor(400);
    await button(page, 'Cancel: are you sure?').click({ force: true });
    t.equal(await button(page, 'Cancel: are you sure?').count(), 1, 'the question is still open');
    await page.clock.resume();

    await page.goto(new URL('/queues/mail', page.url()).href);
    await button(page, 'Pause mail').waitFor();
    await page.clock.pauseAt(Date.now() + 120_000);
    await button(page, 'Pause mail').click();
    await button(page, 'Resume mail').waitFor();
    await page.clock.runFor(400);
    await button(page, 'Resume mail').click({ force: true });
    await page.clock.resume();
    await page.waitForResponse(/v1\/overview/);
    t.match(await client.queues.get('mail'), { paused: true, counts: { pending: 1 } });
  });

  await t.test('forms ask for units, explain errors and keep their input', async (t) => {
    const { client, open } = await startScene(t, browser);
    await client.submit('mail');
    const page = await open('/queues/mail');
    const dialog = page.getByRole('dialog');
    const untilError = (text: RegExp) => dialog.getByRole('alert').getByText(text).waitFor();

    await button(page, 'Limits of mail').click();
    await dialog.getByLabel('Rate').first().fill('10');
    await dialog.getByLabel('Per', { exact: true }).first().fill('60');
    await button(page, 'Save').click();
    await untilError(/"60" .* with a unit/);
    t.equal((await client.queues.get('mail')).settings.rateLimit, null);

    await page.goto(new URL('/tasks?handler=mail', page.url()).href);
    await button(page, 'Submit a task').click();
    for (const [label, text, error] of [
      ['Time limit', '30', /with a unit/],
      ['Delay', '5', /with a unit/],
      ['Input (JSON)', 'yes', /^this is not valid JSON/],
      ['Queue', 'a b', /^expected a name of up to 128 characters .*, got "a b"$/],
    ] as const) {
      await dialog.getByLabel(label).fill(text);
      await button(page, 'Submit').click();
      await untilError(error);
      await dialog.getByLabel(label).fill('');
    }

    // Playwright answers no to a question, unless it is told otherwise.
    await dialog.getByLabel('Input (JSON)').fill('"precious"');
    for (let presses = 0; presses < 3; presses++) await page.keyboard.press('Escape');
    t.equal(await dialog.getByLabel('Input (JSON)').inputValue(), '"precious"');
    page.once('dialog', (question) => void question.accept());
    await page.keyboard.press('Escape');
    await dialog.waitFor({ state: 'detached' });
  });

  await t.test('the row without a group leads only to its own tasks', async (t) => {
    const { client, open } = await startScene(t, browser);
    await client.queues.upsert('mail', { ordered: true });
    await client.submitMany(
      MAILS.slice(0, 12).map((task, at) => (at < 3 ? task : { ...task, group: 'acme' })),
    );

    const page = await open('/queues/mail');
    await page.getByRole('link', { name: '(no group)' }).click();
    await page.getByText('3 tasks', { exact: true }).waitFor();
    await page.getByRole('checkbox').first().check();
    await button(page, 'Select all that match').click();
    await button(page, 'Cancel…').click();
    await button(page, 'Cancel 3 tasks').click();
    await page.getByText('3 of 3 cancelled.').waitFor();
    t.equal((await client.listTasks({ state: 'pending', group: 'acme' })).length, 9);
  });

  await t.test('search finds what the user sees, in any case', async (t) => {
    const { client, open } = await startScene(t, browser, {
      handlers: { unpack: (input) => Buffer.from(String(input), 'hex').toString() },
    });
    const text = 'Müller & Söhne "GmbH" in C:\\data';
    await client.submit('nobody', { text }, { id: 'waiting' });
    await client.submit('nobody', { text, padding: 'x'.repeat(100_000) }, { id: 'large' });
    await client.submit('nobody', { text }, { id: 'ended' });
    await client.cancel('ended');
    await client.submit('unpack', Buffer.from(text).toString('hex'), { id: 'result' });
    await client.waitFor('result');
    await client.submit('nobody', 'Miller');

    const page = await open('/tasks');
    for (const wanted of ['Müller & Söhne "GmbH"', 'C:\\data', 'müller', 'SÖHNE "gmbh"']) {
      await page.getByLabel('Text to search for').fill(wanted);
      await page.keyboard.press('Enter');
      await page.locator('.chip', { hasText: wanted }).waitFor();
      t.equal(
        await page.getByText(/^(\d+ tasks?|No tasks match\.)$/).innerText(),
        '4 tasks',
        wanted,
      );
    }

    await page.getByRole('checkbox').first().check();
    await button(page, 'Select all that match').click();
    await button(page, 'Cancel…').click();
    await page.getByRole('dialog').getByText('ignoring case').waitFor();

    await page.goto(`${page.url()}&matchCase=yes`);
    await page.getByText('No tasks match.').waitFor();
    t.equal((await client.listTasks({ text: 'müller' })).length, 0, '`text` alone respects case');
    t.equal((await client.listTasks({ text: 'C:\\data' })).length, 4);

    await client.workflows.submit({ id: 'Nightly', tasks: [{ id: 'a', name: 'nobody' }] });
    await page.goto(new URL('/workflows?text=nightly', page.url()).href);
    await page.getByRole('link', { name: 'Nightly' }).waitFor();
  });

  await t.test('a signal that comes too late says so', async (t) => {
    const { client, open } = await startScene(t, browser, {
      handlers: {
        async review(_, { waitForSignal }) {
          await waitForSignal('approved');
          await waitForSignal('archived');
        },
      },
    });

    for (const id of ['before', 'during']) {
      await client.submit('review', null, { id });
      const page = await open(`/tasks/${id}`);
      await button(page, 'Send signal').click();

      const endWait = () => client.signal(id, 'approved');
      if (id === 'before') await endWait();
      else await page.route(/\/signals?$/, (route) => endWait().then(() => route.continue()));
      await button(page, 'Send').click();

      const error = await page.getByRole('dialog').getByRole('alert').innerText();
      t.match(error, id === 'before' ? /was not sent/ : /too late, and was not used/);
      const kept = (await client.listCheckpoints(id)).filter(({ kind }) => kind === 'signal');
      t.equal(kept.length, id === 'before' ? 0 : 1);
    }
  });

  await t.test('a late signal does not silently answer the next wait with its name', async (t) => {
    const { client, open } = await startScene(t, browser, {
      handlers: {
        async review(_, { waitForSignal }) {
          await waitForSignal('approved');
          return waitForSignal('approved');
        },
      },
    });
    await client.submit('review', null, { id: 'a' });
    const page = await open('/tasks/a');
    await button(page, 'Send signal').click();

    await Promise.all([
      page.waitForResponse(
        async (response) =>
          response.url().includes('/checkpoints') &&
          (await response.json()).checkpoints.length === 2,
      ),
      client.signal('a', 'approved'),
    ]);
    await button(page, 'Send').click();
    const alert = page.getByRole('dialog').getByRole('alert');
    t.match(await alert.innerText(), /was not sent/);
    await button(page, 'Close').click();

    // This time the wait seems to time out while the signal is on its way.
    await button(page, 'Send signal').click();
    await page.route(/\/checkpoints$/, async (route) => {
      const json = await (await route.fetch()).json();
      for (const entry of json.checkpoints) if (entry.endedAt !== null) entry.error = 'timed out';
      await route.fulfill({ json });
    });
    await button(page, 'Send').click();
    t.match(await alert.innerText(), /A later wait for the same signal has taken it/);
  });

  await t.test('a task is submitted and cancelled with the keyboard alone', async (t) => {
    const { client, open } = await startScene(t, browser);
    const page = await open('/tasks');
    const tabTo = (target: ReturnType<typeof button>) =>
      waitFor('the focus', async () => {
        await page.keyboard.press('Tab');
        return (await target.and(page.locator(':focus')).count()) === 1;
      });

    await tabTo(button(page, 'Submit a task'));
    await page.keyboard.press('Enter');
    await tabTo(page.getByRole('dialog').getByLabel('Handler', { exact: true }));
    await page.keyboard.type('mail\n');

    // A key that is held down does not answer the question.
    await tabTo(button(page, 'Cancel'));
    await page.keyboard.down('Enter');
    await page.keyboard.down('Enter');
    await page.keyboard.up('Enter');
    t.equal(await button(page, 'Cancel: are you sure?').count(), 1);
    await page.keyboard.press('Enter');
    await button(page, 'Retry').waitFor();
    t.match(await client.listTasks(), [{ state: 'cancelled' }]);
  });
});
