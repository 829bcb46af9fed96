/** Prints the stream of a task: the chunks that its handler emits while it runs. */
import type { StreamEvent } from '../../../client/stream.ts';
import { HANDLER_STEP } from '../../../model/steps/stream.ts';
import { colorize, printStderr } from '../../../terminal/output.ts';
import { sanitize } from '../../../terminal/text.ts';

/**
 * Prints chunks of text as they are, and each other chunk as a line of JSON. The names of the steps
 * go to stderr, so that stdout has only the chunks.
 */
export async function printStream(id: string, events: AsyncIterable<StreamEvent>): Promise<void> {
  let currentStep: string | null = null;
  let hasOpenLine = false;

  const write = (text: string): void => {
    process.stdout.write(text);
    if (text !== '') hasOpenLine = !text.endsWith('\n');
  };
  const endLine = (): void => write(hasOpenLine ? '\n' : '');
  const notify = (text: string): void => {
    endLine();
    printStderr(colorize(process.stderr, 'dim', `${id}: ${sanitize(text)}`));
  };

  for await (const event of events) {
    if (event.type === 'end') notify(event.task.state);
    else if (event.type === 'reset') notify(describeReset(event.step));
    else {
      if (event.step !== currentStep && event.step !== HANDLER_STEP) notify(`step ${event.step}`);
      currentStep = event.step;

      if (typeof event.value === 'string') write(event.value);
      else {
        endLine();
        write(`${JSON.stringify(event.value)}\n`);
      }
    }
  }

  endLine();
  if (currentStep === null) notify('the task has not emitted a chunk');
}

const describeReset = (step: string): string =>
  step === HANDLER_STEP
    ? 'the handler has started again: ignore the chunks above'
    : `step ${step} was reset: ignore its chunks above`;
