/**
 * The pages of the dashboard, in the order of its navigation. `path` is the first part of the URL's
 * path, and with `detail`, an id may follow. Managers serve the same file for all of these pages.
 */
export const PAGES = [
  { path: '', title: 'Overview', detail: false },
  { path: 'queues', title: 'Queues', detail: true },
  { path: 'tasks', title: 'Tasks', detail: true },
  { path: 'failures', title: 'Failures', detail: false },
  { path: 'workflows', title: 'Workflows', detail: true },
  { path: 'services', title: 'Services', detail: true },
  { path: 'schedules', title: 'Schedules', detail: true },
  { path: 'nodes', title: 'Nodes', detail: true },
  { path: 'events', title: 'Events', detail: false },
] as const;
export type PagePath = (typeof PAGES)[number]['path'];

/** The files that a page loads, with their media types. */
export const PAGE_ASSETS = {
  'app.js': 'text/javascript; charset=utf-8',
  'app.css': 'text/css; charset=utf-8',
  'icon.svg': 'image/svg+xml',
  'alerts.md': 'text/markdown; charset=utf-8',
} as const;

/** The query parameter with the key, in an address from `quorate dashboard`. */
export const KEY_PARAMETER = 'login';

/** The authorization header with which the page exchanges that key for a login. */
export const keyHeader = (key: string): string => `Key ${key}`;

/** Why `quorate dashboard` refuses a request. It takes no token, so the page offers no login. */
export const PROXY_REFUSALS = {
  noKey: 'open the address that the running quorate dashboard has printed, which contains a key',
  badToken:
    'the token that quorate dashboard uses is no longer valid: run quorate login with a valid token, and start quorate dashboard again',
};

/** Whether a person has opened this address in a browser, and it is not an address of the API. */
export const asksForPage = (method: string, url: string, accept = ''): boolean =>
  method === 'GET' && accept.includes('text/html') && !/^\/v1\b/.test(url);
