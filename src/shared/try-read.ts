/* Reads what may be missing or damaged, for callers that treat every failure alike. */
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';

/** Unlike `existsSync`, this does not throw if `node --permission` hides the path. */
export function isVisible(path: string): boolean {
  try {
    return existsSync(path);
  } catch {
    return false;
  }
}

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
