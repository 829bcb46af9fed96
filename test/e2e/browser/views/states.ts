/** The colours of states. */
import type { Page } from 'playwright-core';
import type { Test } from '../../../support/exact-tap.ts';
import type { Demo } from '../demo.ts';

const COLOURS = ['succeeded', 'running', 'pending', 'paused', 'failed', 'cancelled'];

async function readColour(page: Page, selector: string, property = 'backgroundColor') {
  await page.locator(selector).first().waitFor({ state: 'attached' });
  return page.evaluate<string>(
    `getComputedStyle(document.querySelector('${selector}')).${property}`,
  );
}

/** The relative luminance of WCAG 2, plus the 0.05 that its contrast adds. */
function toLuminance(colour: string): number {
  const [red = 0, green = 0, blue = 0] = (colour.match(/\d+/g) ?? [])
    .map((part) => Number(part) / 255)
    .map((part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4));
  return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
}

export default async (t: Test, demo: Demo): Promise<void> => {
  const page = await demo.open('read', '/workflows/release-1');
  await page.getByRole('region', { name: 'Timeline' }).waitFor();
  await page.evaluate(`for (const state of ${JSON.stringify(COLOURS)}) {
    const badge = document.querySelector('.state').cloneNode(true);
    badge.className = 'state ' + state;
    document.querySelector('footer').append(badge);
  }`);

  for (const colorScheme of ['light', 'dark'] as const) {
    await page.emulateMedia({ colorScheme });
    for (const state of ['succeeded', 'failed']) {
      const badge = await readColour(page, `.state.${state} i`);
      const others = [
        await readColour(page, `.flow-graph .${state} circle`, 'fill'),
        await readColour(page, `.flow-timeline .track i.${state}`),
        await readColour(page, `.flow-progress i.${state}`),
      ];
      t.strictSame(others, [badge, badge, badge], `${state} has one colour, ${colorScheme}`);
    }

    const colours = await Promise.all(
      COLOURS.map((state) => readColour(page, `.state.${state} i`)),
    );
    t.equal(new Set(colours).size, COLOURS.length);
    for (const surface of ['body', 'section']) {
      const back = toLuminance(await readColour(page, surface));
      const isFaint = (value: number) => Math.max(value / back, back / value) < 3;
      t.strictSame(colours.map(toLuminance).filter(isFaint), [], `contrast on a ${surface}`);
    }
  }
};
