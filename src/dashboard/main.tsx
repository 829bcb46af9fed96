import { render } from 'preact';
import { KEY_PARAMETER, keyHeader } from '../protocol/dashboard-pages.ts';
import { logIn } from './api.ts';
import { App } from './app.tsx';

declare global {
  /** The types of handlers mention Buffer, and the dashboard lacks the types of Node.js. */
  type Buffer = Uint8Array;
}

/** Uses the key in an address from `quorate dashboard`, and removes it from the address bar. */
async function redeemKey(): Promise<void> {
  const key = new URLSearchParams(location.search).get(KEY_PARAMETER);
  if (key === null) return;
  history.replaceState(null, '', location.pathname);
  // If this fails, an earlier login is still used. If there is none, the page explains what to do.
  await logIn(keyHeader(key)).catch(() => {});
}

void redeemKey().then(() => render(<App />, document.body));
