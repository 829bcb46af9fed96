import { useCallback, useRef, useState } from 'preact/hooks';
import type { ErrorGroupView } from '../../protocol/overview-schemas.js';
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
function joined(families: Map<string, ErrorGroupView>, page: readonly ErrorGroupView[]): void {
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
            firstSeenAt: Math.min(known.firstSeenAt, family.firstSeenAt),
            lastSeenAt: Math.max(known.lastSeenAt, family.lastSeenAt),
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
    readonly groups: readonly ErrorGroupView[];
    readonly whole: boolean;
    readonly error: Refused | null;
  } | null>(null);
  const turn = useRef(0);
  const look = useCallback(async (): Promise<void> => {
    const ours = ++turn.current;
    const families = new Map<string, ErrorGroupView>();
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
        joined(families, page.groups);
        seen += page.groups.reduce((sum, each) => sum + each.count, 0);
        cursor = page.cursor;
      } while (cursor !== null && seen < FAILURES_MAX);
      setState({
        groups: [...families.values()].sort((a, b) => b.count - a.count),
        whole: cursor === null,
        error: null,
      });
    } catch (error) {
      setState((before) => ({
        groups: before?.groups ?? [],
        whole: before?.whole ?? true,
        error: error as Refused,
      }));
    }
  }, [span, handler]);
  useRepeated(look, LOOK_MS);
  const total = state?.groups.reduce((sum, each) => sum + each.count, 0) ?? 0;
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
      ) : state.groups.length === 0 ? (
        <p class="well">No task failed in the {SPAN_TEXT[span]}.</p>
      ) : (
        <>
          <p class="quiet">
            {counted(total, 'failure')} of {counted(state.groups.length, 'kind')}
            {state.whole ? '.' : '. There are older ones.'}
          </p>
          {state.groups.map((family) => (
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
  readonly family: ErrorGroupView;
  readonly may: boolean;
  readonly again: () => Promise<void>;
}) {
  const [latest, setRetried] = useState<{
    readonly done: number;
    readonly refused: number;
    readonly of: number;
    readonly why: string;
    readonly lastSeenAt: number;
  } | null>(null);
  // What failed again since then can be retried again.
  const retried = latest !== null && family.lastSeenAt <= latest.lastSeenAt ? latest : null;
  const retry = async (): Promise<void> => {
    const { ids, lastSeenAt } = family;
    const left = [...ids];
    const now = { done: 0, refused: 0, of: ids.length, why: '', lastSeenAt };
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
                First <Ago at={family.firstSeenAt} />, last{' '}
              </>
            )}
            <Ago at={family.lastSeenAt} />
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
