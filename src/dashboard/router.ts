import { useEffect, useState } from 'preact/hooks';
import { PAGES } from '../protocol/dashboard-pages.ts';
import { formatQuery } from './api.ts';

export type Query = { readonly [name: string]: string };

/** The view and its filters, which are stored in the address so that links can be shared. */
export interface PageLocation {
  /** For example `tasks`, or `tasks` and an id. */
  readonly path: readonly string[];
  readonly query: Query;
}

/** An address that somebody typed may have a stray percent sign. */
function decode(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

function read(): PageLocation {
  return {
    path: location.pathname
      .split('/')
      .filter((part) => part !== '')
      .map(decode),
    query: Object.fromEntries(new URLSearchParams(location.search)),
  };
}

export const linkTo = (
  path: readonly string[],
  query: { readonly [name: string]: string | undefined } = {},
): string => `/${path.map(encodeURIComponent).join('/')}${formatQuery(query)}`;

/** Goes to an address from `linkTo` without loading the page again. */
export function navigate(address: string): void {
  const before = location.pathname;
  if (address !== before + location.search) history.pushState(null, '', address);
  // `pushState` fires no event, so `useLocation` must be notified.
  dispatchEvent(new PopStateEvent('popstate'));
  if (location.pathname !== before) scrollTo(0, 0);
}

/** Follows a link to a page of the dashboard, unless the user asks for another tab. */
function onClick(event: MouseEvent): void {
  const { ctrlKey, metaKey, shiftKey, altKey, button, defaultPrevented, target } = event;
  const hasModifier = ctrlKey || metaKey || shiftKey || altKey;
  const isPlainLeftClick = button === 0 && !hasModifier;
  if (!isPlainLeftClick || defaultPrevented) return;

  const href = (target as Element).closest('a')?.getAttribute('href');
  if (href == null) return;
  const { origin, pathname, search } = new URL(href, location.href);
  const [, firstSegment] = pathname.split('/');
  const isPage = PAGES.some(({ path }) => path === firstSegment);
  if (origin !== location.origin || !isPage) return;

  event.preventDefault();
  navigate(pathname + search);
}

/** While `current` is set, it is called after Back or Forward, and may restore the address. */
export const leaveGuard: { current: (() => void) | null } = { current: null };
// This listener is the first, so `useLocation` sees only the restored address.
addEventListener('popstate', ({ isTrusted }) => isTrusted && leaveGuard.current?.());

export function useLocation(): PageLocation {
  const [route, setRoute] = useState(read);
  useEffect(() => {
    const onChange = (): void => setRoute(read());
    addEventListener('popstate', onChange);
    addEventListener('click', onClick);
    return () => {
      removeEventListener('popstate', onChange);
      removeEventListener('click', onClick);
    };
  }, []);
  return route;
}
