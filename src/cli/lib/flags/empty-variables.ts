/**
 * An empty variable counts as not set, because Compose files pass empty variables all the time. But
 * `QUORATE_MANAGERS=$STAGING quorate purge` must not go to the cluster of the last login just
 * because `STAGING` is not set. So this file remembers which variables were empty.
 */
import { UsageError } from '../../../terminal/exit.ts';

const emptyNames = new Set<string>();

export function removeEmptyVariables(): void {
  for (const [name, value = ''] of Object.entries(process.env)) {
    if (!name.startsWith('QUORATE_')) continue;
    if (value.trim() === '') emptyNames.add(name);
    if (value === '') delete process.env[name];
  }
}

/** Call this before a saved login takes the place of these variables. Throws UsageError. */
export function refuseLoginIfEmpty(...names: string[]): void {
  const name = names.find((candidate) => emptyNames.has(candidate));
  if (name !== undefined)
    throw new UsageError(
      `${name} is set but empty, so your saved login is not used. Give the variable a value, or unset it to use the login. Nothing was done`,
    );
}
