import { useState } from 'preact/hooks';
import { PROXY_REFUSALS } from '../../protocol/dashboard-pages.ts';
import { bearer, parseToken } from '../../protocol/token.ts';
import { ApiError, logIn } from '../api.ts';
import { ErrorMessage } from '../components/common.tsx';
import { Form } from '../components/form.tsx';
import { useAction } from '../hooks.ts';
import { capitalize } from '../text.ts';

async function logInWith(token: string): Promise<void> {
  if (parseToken(token) === null)
    throw new ApiError(
      'invalidRequest',
      'this is not a valid token: a token is a line that begins with quorate_',
    );
  await logIn(bearer(token));
}

/** Asks for a token. The manager exchanges it for a login, so the browser does not keep it. */
export function Login({ error, done }: { readonly error: ApiError; readonly done: () => void }) {
  const [token, setToken] = useState('');
  const login = useAction(done);
  if (Object.values(PROXY_REFUSALS).includes(error.message))
    return (
      <main class="alone">
        <h1>Quorate</h1>
        <p role="alert">{capitalize(error.message)}.</p>
      </main>
    );

  return (
    <main class="alone">
      <h1>Quorate</h1>
      <p>{error.code === 'tokenMissing' ? 'This cluster requires a token.' : error.message}</p>
      <Form act={() => login.run(() => logInWith(token.trim()))}>
        <label>
          Token
          <input
            type="password"
            name="token"
            autocomplete="off"
            required
            placeholder="quorate_…"
            value={token}
            onInput={({ currentTarget }) => setToken(currentTarget.value)}
          />
        </label>
        <button type="submit" class="first" disabled={login.busy}>
          Enter
        </button>
      </Form>
      <ErrorMessage error={login.error} />
      <p class="quiet">
        An admin can create a read-only token: <code>quorate tokens create NAME --role read</code>.
        On a machine that is logged in, <code>quorate dashboard</code> opens the dashboard without
        asking for a token.
      </p>
    </main>
  );
}
