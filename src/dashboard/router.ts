import { useEffect, useState } from 'preact/hooks';

/** The view and its filters, stored in the URL fragment so that links can be shared. */
export interface HashLocation {
  /** For example `tasks`, or `tasks` and an id. */
  readonly path: readonly string[];
  readonly query: { readonly [name: string]: string };
}

const read = (): HashLocation => {
  const [path = '', query = ''] = location.hash.replace(/^#\/?/, '').split('?', 2);
  return {
    path: path
      .split('/')
      .filter((part) => part !== '')
      .map(decodeURIComponent),
    query: Object.fromEntries(new URLSearchParams(query)),
  };
};

export function linkTo(
  path: readonly string[],
  query: { readonly [name: string]: string | undefined } = {},
): string {
  const input = Object.entries(query).filter(
    (each): each is [string, string] => each[1] !== undefined && each[1] !== '',
  );
  return `#/${path.map(encodeURIComponent).join('/')}${input.length === 0 ? '' : `?${new URLSearchParams(input)}`}`;
}

export function useLocation(): HashLocation {
  const [route, setRoute] = useState(read);
  useEffect(() => {
    const onChange = (): void => setRoute(read());
    addEventListener('hashchange', onChange);
    return () => removeEventListener('hashchange', onChange);
  }, []);
  return route;
}
