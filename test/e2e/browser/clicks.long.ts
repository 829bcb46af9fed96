/** A slip of the hand changes nothing, and a quick user is not held up. */
import type { Locator, Page } from 'playwright-core';
import t from '../../support/exact-tap.ts';
import { openBrowser } from './browser.ts';
import { startScene } from './scene.ts';
import { button, createGate } from './task-helpers.ts';

/** From now on, only the test moves the page's clock. */
async function stopClock(page: Page): Promise<void> {
  await page.clock.install();
  await page.clock.pauseAt(Date.now() + 60_000);
}

/** Clicks like a user, who does not wait until a button is ready. */
const clickAtOnce = (target: Locator) => target.click({ force: true });

t.setTimeout(900_000);

t.test('clicks', { timeout: 900_000 }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  await t.test('a quick confirmation counts, but not a slow double click', async (t) => {
    const { client, open } = await startScene(t, browser);
    await client.submit('mail', null, { id: 'a' });
    const page = await open('/tasks/a');
    const question = button(page, 'Cancel: are you sure?');
    await button(page, 'Cancel').waitFor();
    await stopClock(page);

    await clickAtOnce(button(page, 'Cancel'));
    await page.clock.runFor(550);
    // The user's system allows more time for a double click than most systems do.
    await question.dispatchEvent('click', { detail: 2 });
    t.equal(await question.count(), 1);

    await clickAtOnce(question);
    t.equal(await question.count(), 0);
    t.equal((await client.waitFor('a')).state, 'cancelled');
  });

  await t.test('two queues are paused in quick succession', async (t) => {
    const { client, open } = await startScene(t, browser);
    await client.submit('mail');
    await client.submit('sms');
    const page = await open('/queues');
    await button(page, 'Pause sms').waitFor();
    await stopClock(page);

    await clickAtOnce(button(page, 'Pause mail'));
    await clickAtOnce(button(page, 'Pause sms'));
    await page.clock.resume();
    await button(page, 'Resume mail').waitFor();
    await button(page, 'Resume sms').waitFor();
    t.equal((await client.queues.get('sms')).paused, true);
  });

  await t.test('the click or key that opens a form does not submit it', async (t) => {
    const { client, open } = await startScene(t, browser);
    await client.submit('mail', null, { id: 'a' });
    const page = await open('/tasks/a');
    // A submit would hang, so that its button would say "Submitting…".
    await page.route(/v1\/tasks$/, () => {});

    await button(page, 'Edit and run again').focus();
    await page.keyboard.down('Enter');
    await page.getByRole('dialog').waitFor();
    await page.keyboard.down('Enter');
    await page.keyboard.up('Enter');
    t.equal(await button(page, 'Submit').count(), 1, 'a key that is held down');

    await button(page, 'Submit').hover();
    await page.mouse.down({ clickCount: 2 });
    await page.mouse.up({ clickCount: 2 });
    t.equal(await button(page, 'Submit').count(), 1, 'the second click of a double click');

    await button(page, 'Submit').click();
    await button(page, 'Submitting…').waitFor();
  });

  await t.test('a busy button keeps the focus, and ignores the keyboard', async (t) => {
    const { client, open } = await startScene(t, browser);
    await client.services.upsert('web', { command: ['true'], replicas: 0 });
    const page = await open('/services/web');
    const request = createGate();
    await page.route(/\/restart$/, (route) => request.opened.then(() => route.continue()));

    await button(page, 'Restart').focus();
    for (let presses = 0; presses < 3; presses++) await page.keyboard.press('Enter');
    t.equal(await button(page, 'Restart').count(), 1, 'it does not ask again');

    request.open();
    await page.getByText('Version 2', { exact: true }).waitFor();
    t.equal(await page.locator(':focus').innerText(), 'Restart');
  });
});
