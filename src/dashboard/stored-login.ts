import { loginHeader } from '../protocol/token.js';

/**
 * The credential of a login is kept in localStorage, which belongs to one origin. A cookie would
 * also be sent to every other port of the host.
 */
const STORAGE_KEY = 'quorate-login';

/** The header that carries this browser's login, if it has one. */
export function getLoginHeaders(): Record<string, string> {
  try {
    const credential = localStorage.getItem(STORAGE_KEY);
    return credential === null ? {} : { authorization: loginHeader(credential) };
  } catch {
    // The browser blocks localStorage. The dashboard still works if the cluster needs no tokens.
    return {};
  }
}

export const storeLogin = (credential: string): void =>
  localStorage.setItem(STORAGE_KEY, credential);

export const forgetLogin = (): void => localStorage.removeItem(STORAGE_KEY);
