import { type ComponentChildren, createContext } from 'preact';
import { useContext, useEffect, useRef, useState } from 'preact/hooks';
import { PAGES } from '../protocol/dashboard-pages.ts';
import type { ClusterView } from '../protocol/schemas/cluster.ts';
import { logOut } from './api.ts';
import { State } from './components/common.tsx';
import { type Connection, ConnectionBanner } from './connection.tsx';
import { linkTo } from './router.ts';
import { LOCAL_ZONE } from './text.ts';

const SetSubject = createContext((_subject: string | null) => {});

/** Names the subject of a page in the browser's tab, in place of its id. */
export function useSubject(subject: string): void {
  const setSubject = useContext(SetSubject);
  useEffect(() => {
    setSubject(subject);
    return () => setSubject(null);
  }, [subject]);
}

/** What surrounds every view: the title, the cluster's name, the navigation and the connection. */
export function Frame({
  cluster,
  path,
  login,
  connection,
  children,
}: {
  readonly cluster: ClusterView;
  readonly path: readonly string[];
  /** The name of the token, or null if there is nothing to log out of. */
  readonly login: string | null;
  readonly connection: Connection;
  readonly children: ComponentChildren;
}) {
  const [view = '', id] = path;
  const clusterName = cluster.clusterName ?? cluster.clusterId;
  const pageTitle = PAGES.find((page) => page.path === view)?.title ?? 'Not found';
  const [subject, setSubject] = useState<string | null>(null);
  const title = [subject ?? id, pageTitle, clusterName, 'Quorate'].filter(Boolean).join(' · ');
  useEffect(() => {
    document.title = title;
    // The title may name a task, which the next login must not see.
    return () => {
      document.title = 'Quorate';
    };
  }, [title]);

  const main = useFocusOnChange(linkTo(path));
  return (
    <>
      <header class="top">
        <button type="button" class="skip" onClick={() => main.current?.focus()}>
          Skip to content
        </button>
        <a class="name" href={linkTo([])} title={`Cluster ${cluster.clusterId}`}>
          <img src="/icon.svg" alt="" width="20" height="20" /> <span>{clusterName}</span>
        </a>
        <nav aria-label="Views">
          {PAGES.map(({ title, path }) => (
            <a key={path} href={`/${path}`} aria-current={path === view ? 'page' : undefined}>
              {title}
            </a>
          ))}
        </nav>
        <State of={connection.error === null && connection.live ? 'good' : 'warn'}>
          <span>{describeConnection(connection, cluster)}</span>
        </State>
        {login !== null && <LogoutButton name={login} />}
      </header>
      <ConnectionBanner connection={connection} cluster={cluster} />
      <main ref={main} tabIndex={-1} aria-label={id ?? pageTitle}>
        <SetSubject.Provider value={setSubject}>{children}</SetSubject.Provider>
      </main>
      <footer class="quiet">
        Times are in {LOCAL_ZONE}, the time zone of this browser, unless another time zone is shown.
      </footer>
    </>
  );
}

/** Focuses an element when the page changes, so that keyboard and screen reader continue there. */
function useFocusOnChange(address: string) {
  const element = useRef<HTMLElement>(null);
  const shown = useRef(address);
  useEffect(() => {
    if (shown.current !== address) element.current?.focus({ preventScroll: true });
    shown.current = address;
  }, [address]);
  return element;
}

function describeConnection({ error, live }: Connection, cluster: ClusterView): string {
  if (error !== null) return 'not live';
  if (!live) return 'connecting';
  const leader = cluster.managers.find(({ serverId }) => serverId === cluster.leader);
  return leader === undefined ? 'live, no leader' : `live, ${leader.name} leads`;
}

function LogoutButton({ name }: { readonly name: string }) {
  return (
    <button
      type="button"
      class="plain"
      title={`You are logged in with the token "${name}"`}
      onClick={() =>
        void logOut().then(
          () => location.reload(),
          (error: Error) => alert(`You may still be logged in: ${error.message}`),
        )
      }
    >
      Log out
    </button>
  );
}
