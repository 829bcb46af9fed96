import { useState } from 'preact/hooks';
import { type ApiError, request } from '../api.js';
import { useAction } from '../hooks.js';
import { ErrorMessage } from '../components/common.js';

/** Asks for a token. The manager exchanges it for a cookie that scripts cannot read. */
export function Login({ why, done }: { readonly why: ApiError; readonly done: () => void }) {
  const [token, setToken] = useState('');
  const enter = useAction(done);
  return (
    <main class="alone">
      <h1>Quorate</h1>
      <p>{why.code === 'tokenMissing' ? 'This cluster requires a token.' : why.message}</p>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          enter.run(() => request('POST', '/session', { token }));
        }}
      >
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
        <button type="submit" class="first" disabled={enter.busy}>
          Enter
        </button>
      </form>
      <ErrorMessage error={enter.error} />
      <p class="quiet">
        An admin can make one that only reads: <code>quorate tokens create NAME --role read</code>.
        On a machine that is logged in, <code>quorate dashboard</code> needs none.
      </p>
    </main>
  );
}
