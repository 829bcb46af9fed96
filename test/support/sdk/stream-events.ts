import type { StreamEvent } from '../../../src/index.ts';

function describe(event: StreamEvent): string {
  if (event.type === 'chunk') return `${event.step}: ${event.value}`;
  return event.type === 'reset' ? `reset ${event.step}` : `end ${event.task.state}`;
}

/** Reads the next `count` events, or all that remain, as texts such as `answer: Hello`. */
export async function take(reader: AsyncIterator<StreamEvent>, count = Infinity) {
  const events: string[] = [];
  while (events.length < count) {
    const next = await reader.next();
    if (next.done) break;
    events.push(describe(next.value));
  }
  return events;
}
