/* Reads what may be missing or damaged, for callers that treat every failure alike. */
import { readdirSync, readFileSync, statSync } from 'node:fs';

/** Returns null if the file cannot be read. */
export function tryReadFile(path: string): string | null {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return null;
  }
}

/** Returns the names in a directory, or no names if the directory cannot be read. */
export function tryReadDirectory(path: string): string[] {
  try {
    return readdirSync(path);
  } catch {
    return [];
  }
}

/** Returns the id of the user who owns a path, or null if the path cannot be examined. */
export function tryReadOwner(path: string): number | null {
  try {
    return statSync(path).uid;
  } catch {
    return null;
  }
}

/** Returns null unless the text is a JSON object. The caller must check the object's fields. */
export function tryParseObject<Fields = Record<string, unknown>>(
  text: string | null,
): Partial<Fields> | null {
  try {
    const value = JSON.parse(text ?? '');
    return typeof value === 'object' && !Array.isArray(value) ? value : null;
  } catch {
    return null;
  }
}
