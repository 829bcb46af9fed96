import type { Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { getBound, type Play, playScenario } from './scenario.ts';

/** Checks that each figure is within its bound. */
export async function checkPlay(t: Test, play: Play): Promise<void> {
  const figures = await playScenario(packageRoot(), play);
  for (const name of Object.keys({ ...figures, ...play.max })) {
    const [value = Number.NaN, max] = [figures[name], getBound(play, name)];
    t.ok(value >= 0 && value <= max, `${name} is ${value}, and may be ${max}`);
  }
}
