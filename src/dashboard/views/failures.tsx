import { useCallback, useRef, useState } from 'preact/hooks';
import type { FailureFamily } from '../../protocol/overview-schemas.js';
import { linkTo } from '../router.js';
import type { Seen } from '../view-props.js';
import { ask, type Refused } from '../api.js';
import { useRepeated } from '../hooks.js';
import { Ago, Failed, TaskLink, Twice } from '../components/common.js';
import { count, counted, dateMs, mayDo } from '../text.js';

const LOOK_MS = 10_000;
/** Only the newest failures are read. */
const FAILURES_MAX = 20_000;
const SPANS = { '1h': 3_600_000, '6h': 21_600_000, '1d': 86_400_000, '7d': 604_800_000 } as const;
const SPAN_TEXT = {
  '1h': 'last hour',
  '6h': 'last 6 hours',
  '1d': 'last day',
  '7d': 'last 7 days',
} as const;

/** Adds a page to the families: one family can be on several pages. */
function joined(families: Map<string, FailureFamily>, page: readonly FailureFamily[]): void {
  for (const family of page) {
    const key = `${family.what}\n${family.error}`;
    const known = families.get(key);
    families.set(
      key,
      known === undefined
        ? family
        : {
            ...known,
            count: known.count + family.count,
            firstMs: Math.min(known.firstMs, family.firstMs),
            lastMs: Math.max(known.lastMs, family.lastMs),
            ids: [...known.ids, ...family.ids],
          },
    );
  }
}

export function Failures({
  role,
  query,
}: Seen & { readonly query: { readonly [name: string]: string } }) {
  const span =
    query['since'] !== undefined && query['since'] in SPANS
      ? (query['since'] as keyof typeof SPANS)
      : '1d';
  const { handler } = query;
  const [state, setState] = useState<{
    readonly families: readonly FailureFamily[];
    readonly whole: boolean;
    readonly error: Refused | null;
  } | null>(null);
  const turn = useRef(0);
  const look = useCallback(async (): Promise<void> => {
    const ours = ++turn.current;
    const families = new Map<string, FailureFamily>();
    const since = Math.round(dateMs() - SPANS[span]);
    let seen = 0;
    let cursor: string | null = null;
    try {
      do {
        const page: Awaited<ReturnType<typeof ask<'listFailures'>>> = await ask('listFailures', {
          query: {
            since,
            ...(handler === undefined ? {} : { handler }),
            ...(cursor === null ? {} : { cursor }),
          },
        });
        if (ours !== turn.current) return;
        joined(families, page.families);
        seen += page.families.reduce((sum, each) => sum + each.count, 0);
        cursor = page.cursor;
      } while (cursor !== null && seen < FAILURES_MAX);
      setState({
        families: [...families.values()].sort((a, b) => b.count - a.count),
        whole: cursor === null,
        error: null,
      });
    } catch (error) {
      setState((before) => ({
        families: before?.families ?? [],
        whole: before?.whole ?? true,
        error: error as Refused,
      }));
    }
  }, [span, handler]);
  useRepeated(look, LOOK_MS);
  const total = state?.families.reduce((sum, each) => sum + each.count, 0) ?? 0;
  return (
    <>
      <h1>Failures</h1>
      <nav class="spans" aria-label="Since">
        {(Object.keys(SPANS) as (keyof typeof SPANS)[]).map((each) => (
          <a
            key={each}
            href={linkTo(['failures'], { since: each, handler })}
            aria-current={each === span ? 'true' : undefined}
          >
            {SPAN_TEXT[each]}
          </a>
        ))}
        {handler !== undefined && <a href={linkTo(['failures'], { since: span })}>{handler} ×</a>}
      </nav>
      <Failed error={state?.error ?? null} />
      {state === null ? (
        <p role="status">Loading…</p>
      ) : state.families.length === 0 ? (
        <p class="well">No task failed in the {SPAN_TEXT[span]}.</p>
      ) : (
        <>
          <p class="quiet">
            {counted(total, 'failure')} of {counted(state.families.length, 'kind')}
            {state.whole ? '.' : '. There are older ones.'}
          </p>
          {state.families.map((family) => (
            <Family
              key={`${family.what}\n${family.error}`}
              family={family}
              may={mayDo(role, 'submit')}
              again={look}
            />
          ))}
        </>
      )}
    </>
  );
}

const AT_ONCE = 6;
const SHOWN = 5;

function Family({
  family,
  may,
  again,
}: {
  readonly family: FailureFamily;
  readonly may: boolean;
  readonly again: () => Promise<void>;
}) {
  const [latest, setRetried] = useState<{
    readonly done: number;
    readonly refused: number;
    readonly of: number;
    readonly why: string;
    readonly lastMs: number;
  } | null>(null);
  // What failed again since then can be retried again.
  const retried = latest !== null && family.lastMs <= latest.lastMs ? latest : null;
  const retry = async (): Promise<void> => {
    const { ids, lastMs } = family;
    const left = [...ids];
    const now = { done: 0, refused: 0, of: ids.length, why: '', lastMs };
    const work = async (): Promise<void> => {
      for (let id = left.shift(); id !== undefined; id = left.shift()) {
        try {
          await ask('retryTask', { params: { id } });
          now.done++;
        } catch (error) {
          now.refused++;
          now.why = (error as Refused).message;
        }
        if ((now.done + now.refused) % 20 === 0 || left.length === 0) setRetried({ ...now });
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, work));
    setRetried({ ...now });
    await again();
  };
  return (
    <article class="family">
      <b class="number">{count(family.count)}</b>
      <div>
        <h2>{family.what}</h2>
        <p>{family.error}</p>
        <details>
          <summary>
            {family.count > 1 && (
              <>
                First <Ago atMs={family.firstMs} />, last{' '}
              </>
            )}
            <Ago atMs={family.lastMs} />
          </summary>
          <p>{family.sample}</p>
          <ul>
            {family.ids.slice(0, SHOWN).map((id) => (
              <li key={id}>
                <TaskLink id={id} />
              </li>
            ))}
            {family.ids.length > SHOWN && (
              <li>and {counted(family.ids.length - SHOWN, 'other')}</li>
            )}
          </ul>
        </details>
        {retried !== null && (
          <p role="status">
            {count(retried.done)} of {count(retried.of)} wait for another try.
            {retried.refused > 0 && ` ${count(retried.refused)} were refused: ${retried.why}`}
          </p>
        )}
      </div>
      {may && retried === null && (
        <Twice
          text={family.count === 1 ? 'Try again' : `Try all ${count(family.count)} again`}
          act={() => void retry()}
        />
      )}
    </article>
  );
}
