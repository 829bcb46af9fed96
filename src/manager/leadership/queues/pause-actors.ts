import { EventReader, readEventPackHeader } from '../../../cluster/codec/event-reader.ts';
import { findEventPack, positionSince } from '../../../cluster/queries/events.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import type { RecordLookup } from '../../../cluster/state/tasks/finished.ts';
import { ANONYMOUS_ACTOR } from '../../../model/event.ts';
import type { ClusterTime } from '../../../model/time.ts';

/** PERF: events are stored in *packs* of up to 128 KiB, and a thousand queues can be paused. */
const MAX_PACKS_PER_SECOND = 32;

/** Finds in the event log who paused a queue. The state has only the time of a pause. */
export class PauseActors {
  /** By queue. An entry is valid while the queue's pause has the same time. */
  readonly #known = new Map<string, { readonly at: ClusterTime; readonly actor: string | null }>();
  #currentSecond = 0;
  #packsReadInSecond = 0;

  /**
   * Returns the name of the token that paused the queue. Returns null if the queue is not paused,
   * if the cluster uses no tokens, or if the pause's event was deleted or has not been read yet.
   */
  find(state: ClusterState, lookup: RecordLookup, queue: string, nowMs: ClusterTime) {
    const at = state.paused.get(queue);
    if (at === undefined) return null;

    if (this.#known.get(queue)?.at !== at && this.#mayRead(nowMs)) {
      for (const name of this.#known.keys()) if (!state.paused.has(name)) this.#known.delete(name);
      // If the event is not found, this entry prevents another search.
      this.#known.set(queue, { at, actor: null });
      this.#readAround(state, lookup, at);
    }

    const known = this.#known.get(queue);
    return known?.at === at && known.actor !== ANONYMOUS_ACTOR ? known.actor : null;
  }

  #mayRead(nowMs: ClusterTime): boolean {
    const second = Math.floor(nowMs / 1000);
    if (second !== this.#currentSecond) this.#packsReadInSecond = 0;
    this.#currentSecond = second;
    return this.#packsReadInSecond < MAX_PACKS_PER_SECOND;
  }

  /** Reads the packs that may have events from `time`, and remembers all current pauses in them. */
  #readAround({ recorder, paused }: ClusterState, lookup: RecordLookup, time: ClusterTime): void {
    const log = recorder.users;
    const first = findEventPack(log, positionSince(log, time, lookup).revision, lookup);
    for (let number = first; number <= log.last; number++) {
      const pack = log.pack(number, lookup);
      if (pack === null || readEventPackHeader(pack).at > time) return;
      this.#packsReadInSecond++;
      for (const { kind, id, after, at, actor } of new EventReader().read(pack)) {
        if (kind === 'queue' && after === 'paused' && paused.get(id) === at)
          this.#known.set(id, { at, actor });
      }
    }
  }
}
